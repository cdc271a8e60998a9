"""The bulk parser. `parsed_lines` is its entry."""
