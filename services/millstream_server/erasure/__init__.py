"""The records that erasures remove, and their stored form."""
