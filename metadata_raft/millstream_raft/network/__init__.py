"""The streams between metadata nodes, and the encoding of their messages."""
