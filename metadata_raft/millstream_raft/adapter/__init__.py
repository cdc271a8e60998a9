"""Connects PySyncObj to this package's storage, messages and membership."""
