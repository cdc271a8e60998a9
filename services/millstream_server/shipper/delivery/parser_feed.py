"""Keeps the parsers of the topic up to date, and a copy of them for a start during an outage.

The copy is the JSON file ``parsers/DIGEST.json`` in the state folder, where the digest stands for
the cluster's addresses and the topic. It has a ``version``, and the compiled ``rules``.
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path

import msgspec

from millstream import Admin, MillstreamError, TimedOutError, UnavailableError
from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.compiled_rule import compiled_rule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.runtime.system.platform import sync_data
from millstream_server.shipper.delivery.options import ShipOptions

_VERSION = 1
_REFRESH_S = 10.0
# During an outage, a pipe may be read without its parsers, so they are needed as soon as possible.
_RETRY_S = 0.5


class _StoredParsers(msgspec.Struct):
    version: int
    rules: tuple[ParserRule, ...]


class ParserFeed:
    """Asks the cluster in the background, from the first ``wait`` until ``close``."""

    def __init__(
        self, invocation: Invocation, options: ShipOptions, warn: Callable[[str], None]
    ) -> None:
        #: Why the last request failed, if it did.
        self.error: MillstreamError | None = None
        self._invocation = invocation
        self._topic = options.topic
        self._warn = warn
        self._warnings: set[str] = set()
        destination = f"{invocation.bootstrap_servers}/{options.topic}"
        digest = blake2b(os.fsencode(destination), digest_size=12).hexdigest()
        self._path = options.state_folder / "parsers" / f"{digest}.json"
        self._stored = self._load()
        self._parsers = self._stored or NO_PARSERS
        self._is_late = False
        self._has_asked = threading.Event()
        self._is_closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="ship-parsers", daemon=True)

    def current(self) -> ParserSet:
        """Return the last parsers that the cluster has reported, in this run or an earlier one."""
        return self._parsers

    def wait(self, timeout_s: float) -> bool:
        """Return True once the first request has succeeded or failed."""
        if self._thread.ident is None:
            self._thread.start()
        return self._has_asked.wait(timeout_s)

    def wait_once(self, timeout_s: float) -> None:
        """Wait for a caller that then reads in any case. Parsers that it misses are reported."""
        self._is_late = not self.wait(timeout_s) or self.error is not None

    def close(self) -> None:
        """Begin no further request."""
        self._is_closed.set()

    def _run(self) -> None:
        while not self._is_closed.is_set():
            pause_s = _REFRESH_S
            try:
                with self._invocation.admin() as admin:
                    self._follow(admin)
            except MillstreamError as error:
                self.error = error
                if isinstance(error, UnavailableError | TimedOutError):
                    pause_s = _RETRY_S
            finally:
                self._has_asked.set()
            self._is_closed.wait(pause_s)

    def _follow(self, admin: Admin) -> None:
        while not self._is_closed.is_set():
            parsers = self._fetch(admin)
            if self._is_late and parsers != self._parsers:
                self._warn(
                    "the cluster responded late, so ship read the lines before "
                    f"{format_timestamp(now_ms())} without its new parsers; those lines "
                    "may have other times, such as their arrival time, and may not be joined"
                )
            self._is_late = False
            self._parsers = parsers
            self.error = None
            if self._parsers != self._stored and not self._invocation.dry_run:
                self._save()
            self._has_asked.set()
            self._is_closed.wait(_REFRESH_S)

    def _fetch(self, admin: Admin) -> ParserSet:
        rules = []
        for info in admin.list_parsers(topic=self._topic):
            try:
                rule = msgspec.json.decode(info.rule, type=ParserRule)
                compiled_rule(rule)
            except (msgspec.DecodeError, KeyError) as error:  # a new attribute, or a new level
                self._warn_once(
                    f"ship ignores the parser {info.name}, and may need an upgrade: {error}"
                )
            else:
                rules.append(rule)
        return ParserSet(rules)

    def _load(self) -> ParserSet | None:
        """Return the parsers of the copy, or None if it must be replaced."""
        try:
            return _parsers_in(self._path)
        except FileNotFoundError, NotADirectoryError:
            return NO_PARSERS
        except (OSError, ValueError, KeyError, msgspec.DecodeError) as error:
            self._warn_once(f"ignored the copy of the parsers in {self._path}: {error}")
            return None

    def _save(self) -> None:
        folder = self._path.parent
        temporary = self._path.with_suffix(f".{os.getpid()}.tmp")
        try:
            folder.parent.mkdir(0o700, parents=True, exist_ok=True)
            folder.mkdir(0o700, exist_ok=True)
            with temporary.open("wb") as file:
                file.write(msgspec.json.encode(_StoredParsers(_VERSION, self._parsers.rules)))
                file.flush()
                sync_data(file.fileno())
            temporary.replace(self._path)
            self._stored = self._parsers
        except OSError as error:
            self._warn_once(f"cannot keep a copy of the parsers in {folder}: {error.strerror}")
            with suppress(OSError):
                temporary.unlink()

    def _warn_once(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            self._warn(text)


def _parsers_in(path: Path) -> ParserSet:
    stored = msgspec.json.decode(path.read_bytes(), type=_StoredParsers)
    if stored.version != _VERSION:
        raise ValueError(f"a newer Millstream wrote it (format {stored.version})")
    return ParserSet(stored.rules)
