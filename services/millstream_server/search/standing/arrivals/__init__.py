"""Recognizes late lines, wrong clocks and imports by the times at which lines arrive. No I/O."""
