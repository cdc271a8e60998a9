"""The first words by which the command line recognizes the warnings about parsers."""

MASK_WOULD_BREAK = "The mask would break the parser"
MASK_NOT_CHECKED = "The mask was not checked against these parsers"
