"""The members of the quorum: their encoding, their addresses, and changes of them."""
