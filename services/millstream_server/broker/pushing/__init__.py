"""Pushes records to consumers and followers, within the credit that they grant."""
