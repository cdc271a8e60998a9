"""The functions of templates, with their values and limits. ``table`` names the functions, which
are Go's own and those in Loki's documentation."""
