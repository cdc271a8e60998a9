"""The exceptions and frames in the stack trace of a line."""
