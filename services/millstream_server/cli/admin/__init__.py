"""The logic of the administrative commands, and their calls to the SDK."""
