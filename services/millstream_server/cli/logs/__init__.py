"""The parts of `millstream search` and `millstream tail`."""
