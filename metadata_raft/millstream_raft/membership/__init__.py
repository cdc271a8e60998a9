"""The members of the quorum: their place in the log, their addresses, and changes of them."""
