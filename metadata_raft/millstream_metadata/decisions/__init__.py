"""Validates requests against the image, and turns them into commands."""
