"""The time limits of the calls that can take longer than the default of ``--timeout``."""

import time

from millstream_server.cli.invocation.invocation import DEFAULT_TIMEOUT_S, Invocation

#: A broker waits up to 20 seconds for the other brokers, and then names the silent ones.
CHANGE_S = 60
#: For the searches before and after a change, which succeeds without them.
PREVIEW_S = 30
#: For all previews of a file. `--timeout` does not raise it, because a job sets that to wait for a
#: starting cluster.
FILE_PREVIEWS_S = 20
TEST_S = 600


def limit_s(invocation: Invocation, default_s: float) -> float:
    """Return the value of ``--timeout`` if the user has changed it, or else ``default_s``."""
    return default_s if invocation.timeout_s == DEFAULT_TIMEOUT_S else invocation.timeout_s


def remaining_s(deadline_s: float) -> float:
    """Return the time until a value of ``time.monotonic``. Raises TimedOutError."""
    from millstream import TimedOutError

    if (left_s := deadline_s - time.monotonic()) <= 0:
        raise TimedOutError("the time for previews has run out")
    return left_s
