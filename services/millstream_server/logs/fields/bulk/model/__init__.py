"""The input and the result of the bulk parser: raw lines, and the table of a field."""
