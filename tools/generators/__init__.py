"""Programs that generate code and reference pages."""
