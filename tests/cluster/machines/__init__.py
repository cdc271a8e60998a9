"""Stories that follow the manual on several machines, each of which is a network namespace."""
