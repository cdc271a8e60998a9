"""The only module that imports PySyncObj. It replaces parts of it while the process runs.

The installed package is not modified. The other modules of this folder replace, call or
read these names. They are private, and only version 0.3.17 is known to have them in this form, so
``check_version`` checks them at import:

* module globals of ``pysyncobj.syncobj`` that are replaced permanently: ``monotonicTime`` and
  ``random`` (so that each core uses the clock and the random numbers that were passed to it) and
  ``PIPE_NOTIFIER_ENABLED`` (the raft thread has its own way to be woken);
* module globals that are replaced while a core is constructed: ``createJournal`` and
  ``Serializer``;
* methods that are overridden or called: ``_METHODS``; attributes that are read:
  ``INSTANCE_ATTRIBUTES``.
"""

import logging
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from millstream_raft.interfaces import Clock, Random

_ENCRYPTOR = "pysyncobj.encryptor"


def _get_encryptor(password: str) -> Any:
    from pysyncobj.encryptor import getEncryptor

    return getEncryptor(password)  # type: ignore[no-untyped-call]


def _import_syncobj() -> Any:
    """Import PySyncObj, but defer its encryption module. Nodes never use that, and it loads a
    library that takes 7 MB of memory."""
    deferred: Any = SimpleNamespace(HAS_CRYPTO=True, getEncryptor=_get_encryptor)
    is_deferred = sys.modules.setdefault(_ENCRYPTOR, deferred) is deferred
    try:
        import pysyncobj.syncobj
    finally:
        if is_deferred:
            del sys.modules[_ENCRYPTOR]
    return pysyncobj.syncobj


syncobj: Any = _import_syncobj()
VERSION: str = syncobj.VERSION
SUPPORTED_VERSION = "0.3.17"
_GLOBALS = (
    "monotonicTime",
    "random",
    "PIPE_NOTIFIER_ENABLED",
    "createJournal",
    "Serializer",
    "_RAFT_STATE",
)
_METHODS = (
    "_SyncObj__doApplyCommand",
    "_SyncObj__parseChangeClusterRequest",
    "_SyncObj__generateRaftTimeout",
    "_SyncObj__loadDumpFile",
    "_SyncObj__onMessageReceived",
    "_SyncObj__setCurrentTerm",
    "_SyncObj__setState",
    "_applyCommand",
    "_isLeader",
    "_getLeader",
    "conf",
    "doTick",
    "forceLogCompaction",
)
INSTANCE_ATTRIBUTES = (
    "_SyncObj__raftNextIndex",
    "_SyncObj__raftMatchIndex",
    "_SyncObj__raftElectionDeadline",
    "_SyncObj__newAppendEntriesTime",
    "_SyncObj__commandsWaitingCommit",
    "_SyncObj__noopIDx",
    "_SyncObj__raftLog",
    "_SyncObj__raftLeader",
    "_SyncObj__otherNodes",
    "_SyncObj__readonlyNodes",
    "_SyncObj__lastResponseTime",
    "_SyncObj__serializer",
)


class UnsupportedPySyncObj(Exception):
    """The installed pysyncobj is not the version that this code was tested with."""


def check_version(version: str = VERSION) -> None:
    """Raise UnsupportedPySyncObj if the version or a private name is not as expected."""
    if version != SUPPORTED_VERSION:
        raise UnsupportedPySyncObj(
            f"pysyncobj {version} is installed, but Millstream is only safe with "
            f"{SUPPORTED_VERSION}: pip install pysyncobj=={SUPPORTED_VERSION}"
        )
    missing = [name for name in _GLOBALS if not hasattr(syncobj, name)]
    missing += [name for name in _METHODS if not hasattr(syncobj.SyncObj, name)]
    if missing:
        raise UnsupportedPySyncObj(f"pysyncobj {version} lacks {', '.join(missing)}")


class _Environment(threading.local):
    """Clock and random numbers of the core that this thread is running."""

    clock: Clock | None = None
    random: Random | None = None


_environment = _Environment()
_own_monotonic = syncobj.monotonicTime
_own_random = syncobj.random
_construction = threading.Lock()


def enter_environment(clock: Clock | None, random: Random | None) -> None:
    """Set the clock and the random numbers that PySyncObj uses in this thread; None: its own."""
    _environment.clock, _environment.random = clock, random


def _monotonic_s() -> float:
    clock = _environment.clock
    return float(_own_monotonic()) if clock is None else clock.monotonic_ms() / 1000


class _RandomModule:
    """Replaces the module ``random`` in PySyncObj, which calls only this function."""

    @staticmethod
    def random() -> float:
        random = _environment.random
        return float(_own_random.random()) if random is None else random.random()


class _FalseAlarm(logging.Filter):
    """Drops PySyncObj's warning that it truncates applied entries. PySyncObj attempts this for
    every duplicate message, but the journal ignores it (``RaftRule.TRUNCATE_ONLY_ON_CONFLICT``)."""

    def filter(self, record: logging.LogRecord) -> bool:
        return not str(record.msg).startswith("truncating already-applied")


check_version()
logging.getLogger("pysyncobj.syncobj").addFilter(_FalseAlarm())
syncobj.monotonicTime = _monotonic_s
syncobj.random = _RandomModule
syncobj.PIPE_NOTIFIER_ENABLED = False


class VoterNode(syncobj.Node):  # type: ignore[misc]
    """A node whose id is a number, so that the order of sets does not depend on the hash seed."""

    def __str__(self) -> str:
        return str(self.id)


@contextmanager
def replaced_parts(
    make_journal: Callable[[Any], object], make_serializer: Callable[..., object]
) -> Iterator[None]:
    """While in this context, PySyncObj constructs nodes with these parts instead of its own."""
    with _construction:
        kept = syncobj.createJournal, syncobj.Serializer
        syncobj.createJournal, syncobj.Serializer = make_journal, make_serializer
        try:
            yield
        finally:
            syncobj.createJournal, syncobj.Serializer = kept
