"""The errors with which a worker makes a task a dead letter. This module does no I/O.

Celery reports some of these failures itself: it stores the state, runs the error callbacks and
fails the chord. The error is all that a worker can attach to a dead letter, so it also shows the
reader of the letter whether that work remains. Workers of all versions must agree on these texts.
"""

REQUEUED = "the task was requeued, because it lost its process or raised Reject"
TIMED_OUT = "the task exceeded its time limit"
_REJECTED = "the worker rejected the task"

# The reasons for a rejection that Celery has not reported.
NOT_REGISTERED = "it is not registered, or its message is invalid"
NOT_RECORDED = "its failure could not be recorded"
RAISED_REJECT = "it raised Reject"


def rejection(reason: str) -> str:
    """Return the error for a task that gets no further attempt. The reason may be empty."""
    return f"{_REJECTED}: {reason}" if reason else _REJECTED


def with_task(error: str, name: object, task_id: object) -> str:
    """Return an error that names its task, as Celery's log does."""
    return f"{name}[{task_id}]: {error}"


def without_task(error: str, name: object, task_id: object) -> str:
    """Undo ``with_task``. The errors of the server, such as an expired lock, name no task."""
    return error.removeprefix(with_task("", name, task_id))


def is_reported(error: str) -> bool:
    """Return True if Celery has reported the failure. ``error`` does not name its task."""
    unreported = tuple(map(rejection, (NOT_REGISTERED, NOT_RECORDED, RAISED_REJECT)))
    return error.startswith((_REJECTED, TIMED_OUT)) and not error.startswith(unreported)
