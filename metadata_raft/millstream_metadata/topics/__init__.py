"""The names and settings of topics."""
