"""The timeout for closing a client at the end of a ``with`` statement."""

_INTERRUPTED_S = 1.0


def exit_timeout(error: BaseException | None) -> float | None:
    """Return a short timeout in seconds after Ctrl-C or cancellation, and otherwise None."""
    is_orderly = error is None or isinstance(error, Exception | SystemExit | GeneratorExit)
    return None if is_orderly else _INTERRUPTED_S
