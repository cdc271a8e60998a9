"""Takes separate backups and erases secrets during the faults, and checks both afterwards.

The backups are restored as they were when the last faults were still active, because a backup of
an idle cluster could not split a transaction.
"""

import shutil
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from math import inf
from pathlib import Path
from random import Random

from millstream_server.backup.blockages import is_lost_records_problem
from tests.checker.history import History
from tests.checker.restores import Restored, restore_anomalies
from tests.stored_text import files_with
from tests.waiting import wait_until
from tools.campaigns.faults.backups.commands import LIMIT_S, Commands
from tools.campaigns.faults.backups.leaks import SECRET, TOPICS, Leaks, leak_anomalies
from tools.campaigns.faults.backups.restoring import read_records, restore
from tools.campaigns.faults.backups.starvation import StarvationCheck
from tools.campaigns.faults.backups.verification import verify_backup
from tools.campaigns.faults.events import Events, search_anomalies
from tools.campaigns.faults.schemas import Registrations
from tools.campaigns.faults.world import FSYNC_TOPICS, World

_PAUSE_S = (1.0, 10.0)
# The share of the separate backups that are killed.
_KILLED = 0.4


class Backups:
    """The campaign calls the public methods in their order here."""

    def __init__(self, world: World, events: Events, seed: int) -> None:
        self._world = world
        self._random = Random(seed)
        self._commands = Commands(world.cluster.bootstrap_servers, world.folder)
        self._leaks = Leaks(world, self._commands, events, Random(seed + 1))
        self._separate = world.folder / "backup"
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []
        # How long the last complete backup took from its ticket on.
        self._backup_s = 1.0
        self._restored: dict[str, Restored] = {}
        self._anomalies: list[tuple[str, str]] = []

    def start(self) -> None:
        """Take the first backups, so that every run has some to restore, and start the work."""
        self._leaks.create_topics()
        for _ in range(3):
            self._leaks.write()
        self._spawn(self._commands.retry, "backup", self._separate.as_uri())
        if self._world.archive:
            self._spawn(self._commands.retry, "backup")
        self.wait()
        self._backing_up = self._spawn(self._repeat, self._back_up)
        self._erasing = self._spawn(self._repeat, self._leak_and_erase)
        if self._world.archive:
            self._spawn(self._watch_continuous)

    def begin_restores(self) -> None:
        """Stop the work, copy the backups as a disaster would leave them, and restore them."""
        self.stop()
        self._backing_up.join()
        folder, archive = self._world.folder, self._world.archive
        shutil.copytree(self._separate, copy := folder / "restored-separate" / "backup")
        if archive:
            archive.download(continuous := folder / "restored-continuous" / "backup")
            self._spawn(self._restore, continuous, 3)
        self._spawn(self._restore, copy, 1)

    def begin_checks(self) -> None:
        """Finish and check the erasures and backups of the healed cluster."""
        self._spawn(self._check)

    def wait(self) -> None:
        """Wait for the work that has begun."""
        for thread in self._threads:
            thread.join()

    def anomalies(self, history: History, schemas: Registrations) -> Iterator[tuple[str, str]]:
        """Yield the name and the details of each anomaly."""
        yield from self._anomalies
        for kind, restored in self._restored.items():
            leaked = leak_anomalies(self._leaks.all, restored.records, restored.cut_at)
            of_schemas = schemas.compared_with(restored.schemas, restored.cut_at)
            for name, text in (*restore_anomalies(history, restored), *leaked, *of_schemas):
                yield name, f"{kind}: {text}"

    def stop(self) -> None:
        """Kill the backup and the erase command, and start no others."""
        self._stopping.set()

    def _spawn(self, work: Callable[..., None], *arguments: object) -> threading.Thread:
        def run() -> None:
            try:
                work(*arguments)
            except Exception as error:  # noqa: BLE001 - it fails the campaign
                traceback.print_exc()
                self._anomalies.append(("operation-failed", repr(error)))

        self._threads.append(thread := threading.Thread(target=run, daemon=True))
        thread.start()
        return thread

    def _repeat(self, step: Callable[[], None]) -> None:
        while not self._stopping.wait(self._random.uniform(*_PAUSE_S)):
            step()

    def _watch_continuous(self) -> None:
        check = StarvationCheck()
        check.watch(self._commands.servers, self._stopping)
        self._world.counts["continuous-points"] = check.point_count
        self._world.counts["continuous-wait-s-max"] = round(check.longest_wait_s)
        self._anomalies.extend(check.anomalies())

    def _leak_and_erase(self) -> None:
        self._leaks.write()
        self._leaks.erase_one(self._stopping.is_set)

    def _back_up(self) -> None:
        """Run a backup, and perhaps kill it at some time after it has written its first object."""
        counts, random = self._world.counts, self._random
        life_s = random.uniform(0, self._backup_s) if random.random() < _KILLED else inf
        tickets, begun_s = self._tickets(), inf

        def is_due() -> bool:
            nonlocal begun_s
            if begun_s == inf and self._tickets() - tickets:
                begun_s = time.monotonic()
                counts["backups-begun"] += 1
            return time.monotonic() > begun_s + life_s or self._stopping.is_set()

        code, _ = self._commands.run(*self._separate_command(), kill_if=is_due)
        counts[f"backups-{'complete' if code == 0 else 'killed' if code < 0 else 'failed'}"] += 1
        if code == 0 and begun_s < inf:
            self._backup_s = time.monotonic() - begun_s
        self._resume_continuous()

    def _separate_command(self) -> list[str]:
        """Only a retired page-cache topic may lose records that a backup has."""
        return ["backup", self._separate.as_uri(), *(["--force"] if self._world.retired else [])]

    def _resume_continuous(self) -> None:
        """Discard the records that a retired page-cache topic has lost, as an operator would."""
        may_have_lost = self._world.archive and self._world.retired
        if may_have_lost and is_lost_records_problem(self._commands.run("backup", "status").output):
            self._commands.run("backup", "--force")

    def _tickets(self) -> set[Path]:
        return set(self._separate.glob("*/*/backups/tickets/*"))

    def _restore(self, backup: Path, node_count: int) -> None:
        # During the faults, a round may skip a partition, for example if its leader changes.
        self._verify(backup, may_be_stale=True)
        topics = [*(topic for topic in FSYNC_TOPICS if topic in self._world.topics), *TOPICS]
        kind = backup.parent.name
        self._restored[kind] = restored = restore(backup, topics, node_count, self._random)
        self._world.counts[f"{kind}-records"] = sum(map(len, restored.records.values()))
        self._world.counts[f"{kind}-schemas"] = len(restored.schemas)

    def _check(self) -> None:
        world, commands = self._world, self._commands
        self._erasing.join()
        wait_until(self._leaks.erase_rest, "the last erasure to begin", 1, LIMIT_S)
        separate = self._spawn(self._check_separate)
        if world.archive and world.retired:
            commands.retry("backup", "--force")
        commands.wait_for_erasures()
        if world.archive:
            world.archive.download(copy := world.folder / "final-archive")
            self._verify(copy)
            self._search(copy)
        self._search(*(folder / "log" for folder in world.data_folders().values()))
        self._anomalies += search_anomalies(world, TOPICS)
        records = read_records(commands.servers, TOPICS)
        self._anomalies += leak_anomalies(self._leaks.all, records, inf)
        separate.join()

    def _check_separate(self) -> None:
        """A backup must also apply the erasures that the replicas have not finished."""
        self._commands.retry(*self._separate_command())
        self._verify(self._separate)
        self._search(self._separate)

    def _search(self, *folders: Path) -> None:
        # An erasure reports the *.damaged folders, and leaves them to an operator.
        found = (path for path in files_with(SECRET, *folders) if path.parent.suffix != ".damaged")
        self._anomalies += [("not-erased", str(path)) for path in found]

    def _verify(self, backup: Path, *, may_be_stale: bool = False) -> None:
        state, output = verify_backup(self._commands, backup)
        if state == "stale" and may_be_stale:
            self._world.counts["restored-stale-backups"] += 1
        elif state != "intact":
            self._anomalies.append((f"backup-{state}", f"{backup}: {output}"))
