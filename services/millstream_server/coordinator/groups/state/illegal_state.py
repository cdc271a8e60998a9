"""The exception for a change that would violate an invariant of a group."""


class IllegalState(AssertionError):
    """A bug: a change would violate an invariant. Nothing was changed."""
