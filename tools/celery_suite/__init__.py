"""Runs Celery's own integration tests with Millstream as the broker."""
