"""The jobs that write and read sealed segments. They import pyarrow, so workers run them."""
