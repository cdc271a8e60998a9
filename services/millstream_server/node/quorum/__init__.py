"""The questions that a starting node asks the running voters."""
