"""The failure of a release."""


class ReleaseError(Exception):
    """An artifact cannot be built, or fails a check. The message is shown to the user."""
