"""The table of log formats, and the parsers that users define."""
