"""Generates the logs of a mixed fleet, and knows what searches must find in them."""
