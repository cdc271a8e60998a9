"""Range aggregations, which turn the lines of a log query into series."""
