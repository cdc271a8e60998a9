"""Columns of texts, headers and cells, and their kernels. Nothing here interprets a line."""
