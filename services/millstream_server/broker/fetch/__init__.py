"""The read path: serves records to consumers."""
