"""The error that rejects a LogQL query."""


class LogQLError(ValueError):
    """A query is invalid, unsupported or over a limit. The message is written for the user."""
