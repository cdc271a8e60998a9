"""The types of policies, and their messages."""
