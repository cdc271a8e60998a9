"""Lists the patterns of a search: workers count signatures, and the first broker clusters them."""
