"""Threads, queues and locks that work whether and whenever gevent patches the standard library.

An application may patch at any moment. For example, gunicorn imports the SDK in its master, forks a
worker, logs a line there, and only then patches. One process can therefore have both kinds of
thread: OS threads that the SDK started before the patch, and greenlets. A queue of the standard
library would block all greenlets, and gevent's queue is not meant for OS threads. The queue of this
package therefore decides at each call how to wait.

Other modules must not keep a name that gevent replaces: write ``threading.get_ident()``, and not
``from threading import get_ident``. ``tests/unit/millstream/_threads`` checks this.
"""

from millstream._threads.background import BackgroundThread, UnsupportedPatchError
from millstream._threads.patching import (
    OsThreadLock,
    for_this_thread,
    gevent_is_loaded,
    original,
    threads_are_greenlets,
)
from millstream._threads.waiting import SimpleQueue

__all__ = [
    "BackgroundThread",
    "OsThreadLock",
    "SimpleQueue",
    "UnsupportedPatchError",
    "for_this_thread",
    "gevent_is_loaded",
    "original",
    "threads_are_greenlets",
]
