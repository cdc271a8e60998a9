"""The tasks of the broker that evaluates the rules."""
