"""The IDs and the spans that link lines to traces and requests."""
