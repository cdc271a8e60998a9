"""How long the end of a client's ``with`` statement may take."""

_INTERRUPTED_S = 1.0


def exit_timeout(error: BaseException | None) -> float | None:
    """Seconds to close in; None: no limit. Ctrl-C and cancellation ask for a quick end."""
    return None if error is None or isinstance(error, Exception) else _INTERRUPTED_S
