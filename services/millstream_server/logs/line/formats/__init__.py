"""The log formats. Only this package knows their syntax."""
