"""The two forms in which a worker holds the records of a task: as columns, or as a list."""
