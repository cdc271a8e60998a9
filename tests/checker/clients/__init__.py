"""Client processes that record what they send and read, for the checker."""
