"""The syntax of LogQL: its tree, parser and printer."""
