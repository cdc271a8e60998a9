"""Lists the fields of the lines that match a query, with their most frequent values."""
