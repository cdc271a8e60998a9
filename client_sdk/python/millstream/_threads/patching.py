"""Finds out whether gevent or eventlet has patched the standard library. It imports neither."""

import importlib
import sys
from types import ModuleType
from typing import Any


def _gevent_monkey() -> Any:
    """Return the module ``gevent.monkey``, or None. Another thread may still be importing it."""
    monkey = sys.modules.get("gevent.monkey")
    is_ready = hasattr(monkey, "is_module_patched") and hasattr(monkey, "get_original")
    return monkey if is_ready else None


def gevent_is_loaded() -> bool:
    """True if gevent has patched the process, or is probably about to."""
    return _gevent_monkey() is not None


def gevent_has_patched() -> bool:
    """True if ``threading`` starts greenlets of gevent."""
    monkey = _gevent_monkey()
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def eventlet_has_patched() -> bool:
    """True if ``threading`` starts greenlets of eventlet."""
    is_patched = getattr(sys.modules.get("eventlet.patcher"), "is_monkey_patched", None)
    return is_patched is not None and bool(is_patched("thread"))


def original(module: str, name: str) -> Any:
    """Return an object of the standard library, even if gevent has replaced it."""
    monkey = _gevent_monkey()
    if monkey is None:
        return getattr(importlib.import_module(module), name)
    return monkey.get_original(module, name)


class OsThreadLock(original("_thread", "RLock")):  # type: ignore[misc]
    """A reentrant lock that all greenlets of an OS thread hold together. It suits a module's lock,
    if the code that holds it does not let other greenlets run."""


#: ``this_os_thread.owner`` is set in the OS threads of the SDK.
this_os_thread = original("_thread", "_local")()


def threads_are_greenlets() -> bool:
    """True if the caller shares its OS thread with other greenlets, and so must not block it."""
    return gevent_has_patched() and not hasattr(this_os_thread, "owner")


def for_this_thread(module: ModuleType, name: str) -> Any:
    """Return a member of a standard module, but never gevent's in an OS thread of the SDK.

    gevent's would switch greenlets there. If Python stops a daemon thread at its exit while that
    thread is in another greenlet, the process crashes.
    """
    if hasattr(this_os_thread, "owner") and gevent_is_loaded():
        return original(module.__name__, name)
    return getattr(module, name)
