"""The admin clients, and the operations that they run, grouped by subject."""
