"""The rows of the table of formats, with one module for each family of programs."""
