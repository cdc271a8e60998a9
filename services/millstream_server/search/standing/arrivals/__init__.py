"""Recognizes late lines and wrong clocks by the times at which lines arrive. No I/O."""
