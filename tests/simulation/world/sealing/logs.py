"""Compares the replicas of sealed topics record by record, because their batches differ."""

from collections.abc import Iterator
from typing import Any

from millstream_server.storage.segment.sealed_segment import SealedSegment
from tests.checker.stored_logs import Entry, entries_of, segments_in_use
from tests.simulation.world.backups.secrets import is_secret
from tests.simulation.world.logs_on_disk import LogKey
from tests.simulation.world.nodes import BrokerMachine
from tests.simulation.world.world import World


def _sealed_end(log: Any) -> int:
    sealed = [segment for segment in log.segments.all if isinstance(segment, SealedSegment)]
    return sealed[-1].tail.next_offset if sealed else 0


class SealedLogs:
    """Remembers every record that any replica has had."""

    def __init__(self, world: World) -> None:
        self._world = world
        # By log, offset and leader epoch.
        self._matching: dict[tuple[LogKey, int, int], Entry] = {}
        # By log and offset: the entries that were below a high watermark.
        self._committed: dict[tuple[LogKey, int], Entry] = {}
        # By process and path. A sealed file can change only in a power failure.
        self._sealed: dict[tuple[Any, str], list[Entry]] = {}
        # The log end offset of each follower when it was last seen.
        self._ends: dict[Any, int] = {}

    def note_follower(self, world: World, replica: Any) -> None:
        """Count the appends of records that the leader has only in sealed form."""
        log = replica.log
        before = self._ends.get(replica, log.end_offset)
        self._ends[replica] = log.end_offset
        for machine in world.brokers if log.end_offset > before else ():
            leader = machine.app.replicas.by_key.get(log.key) if machine.serves else None
            if leader is not None and leader.state.leading and before < _sealed_end(leader.log):
                world.count("sealed_catch_ups")

    def may_be_erased(self, key: LogKey, offset: int) -> bool:
        """Return True if secrets are being removed, and the offset had one or was never seen."""
        known = self._committed.get((key, offset))
        return self._removes_secrets() and (known is None or is_secret(known.value))

    def _removes_secrets(self) -> bool:
        return self._world.tokens.are_sent or bool(self._world.decisions.newest.backups.erasures)

    def _are_erased(self, log: Any, start: int, end: int) -> bool:
        if start >= end or not self._removes_secrets():
            return start == end
        known = (
            self._matching.get((log.key, at, log.epochs.epoch_of(at))) for at in range(start, end)
        )
        return all(is_secret(entry.value) for entry in known if entry)

    def violations(
        self,
        machine: BrokerMachine,
        replica: Any,
        deleted_below: int,
        highest_watermark: int,
        *,
        is_excused: bool,
    ) -> Iterator[tuple[str, str]]:
        """Yield the name and the description of each violation."""
        log = replica.log
        names = machine.disk.list_directory(log.path)
        # A follower may copy a trimmed batch before it learns the new log start offset.
        expected = start = max(log.local_start_offset, deleted_below)
        if expected >= log.written_end_offset:
            return
        try:
            for name in segments_in_use(names):
                for entry in self._entries(machine, log.path, name, names):
                    if entry.offset < start:
                        continue
                    if not self._are_erased(log, expected, entry.offset):
                        yield "offsets-not-dense", f"{name} has {entry.offset}, not {expected}"
                    if name.endswith(".outline") and entry.offset >= highest_watermark:
                        yield "uncommitted-sealed", f"{name} passes {highest_watermark}"
                    if (epoch := log.epochs.epoch_of(entry.offset)) != entry.leader_epoch:
                        yield "epochs-differ", f"{entry!r:.150} is listed in epoch {epoch}"
                    is_committed = entry.offset < replica.state.high_watermark and not is_excused
                    yield from self.differences(log.key, entry, is_committed)
                    expected = entry.offset + 1
                    if expected >= log.written_end_offset:  # A torn write may follow.
                        return
        except ValueError as error:
            yield "corrupt-batch", str(error)
        if not self._are_erased(log, expected, log.written_end_offset):
            yield "offsets-not-dense", f"the files end at {expected}, not {log.written_end_offset}"

    def _entries(
        self, machine: BrokerMachine, folder: str, name: str, names: list[str]
    ) -> Iterator[Entry]:
        entries = entries_of(name, names, lambda file: machine.disk.content(f"{folder}/{file}"))
        if not name.endswith(".outline"):
            return entries
        key = machine.process, f"{folder}/{name}"
        if key not in self._sealed:
            self._sealed[key] = list(entries)
        return iter(self._sealed[key])

    def differences(
        self, key: LogKey, entry: Entry, is_committed: bool
    ) -> Iterator[tuple[str, str]]:
        """Compare an entry with those that replicas and the archive have had at its offset."""
        twin = self._matching.setdefault((key, entry.offset, entry.leader_epoch), entry)
        if twin != entry:
            yield "log-matching", f"{twin!r:.150} and {entry!r:.150}"
        if (
            is_committed
            and (known := self._committed.setdefault((key, entry.offset), entry)) != entry
        ):
            yield "committed-changed", f"{known!r:.150} became {entry!r:.150}"
