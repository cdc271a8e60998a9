"""The labels that Loki's API gives to lines, for many lines at once. No I/O."""
