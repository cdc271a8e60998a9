"""The labels and the metadata under which Loki's API shows a line."""
