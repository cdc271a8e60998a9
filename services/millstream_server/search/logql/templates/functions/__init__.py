"""The functions of templates: Go's own, and those in Loki's documentation. ``table`` names them."""
