"""The range aggregations of LogQL, which turn the lines of a log query into series."""
