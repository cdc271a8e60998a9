"""After any operations, a log with transactions agrees with a list of all that was written.

The model never deletes or compacts anything, and derives its state from the whole history.
"""

from collections import Counter
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.checkpoints.producer_snapshot import SNAPSHOT_SUFFIX
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import IncomingBatch
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.markers import is_marker
from millstream_server.storage.model.producers import APPEND
from millstream_server.storage.model.seal_plan import RewriteKind, SealPolicy
from tests.fakes.compacting import Keyed, Row, compact, keyed_batch
from tests.fakes.killed_job import runs_to_its_end
from tests.fakes.sealed_logs import parquet_offsets
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender
from tests.fakes.transactional_logs import (
    batches_of,
    committed_rows,
    marker,
    replicated,
    transactional,
)

pytestmark = pytest.mark.slow

# Producers with odd ids use Kafka's protocol, and keep their epoch and their sequence numbers.
PRODUCERS = (1, 2, 3, 4)
STEPS = 160


class Written(NamedTuple):
    """A batch. A marker has no rows, and an ordinary batch has producer id 0."""

    offset: int
    next_offset: int
    producer_id: int
    number: int
    rows: list[Row]


class World:
    # Power fails within this many disk operations of a job.
    JOB_OPERATIONS = 40

    def __init__(self, seed: int, seen: Counter[str]) -> None:
        self.random = random = Random(seed)
        self.seed, self.seen = seed, seen
        self.config = LogConfig(
            preallocate_bytes=0,
            segment_bytes=random.choice((1024, 2500)),
            retention_ms=None,
            retention_bytes=random.choice((None, None, 4000)),
            compacted=True,
            dirty_ratio_min=0.0,
            tombstone_retention_ms=random.choice((0, 20)),
        )
        self.recovery_point_bytes = random.choice((300, 3000))
        self.appender = Appender(config=self.config, recovery_point_bytes=self.recovery_point_bytes)
        self.history: list[Written] = []
        self.high_watermark = self.compacted_end = self.now_ms = 0
        self.epoch = 1
        # The state of deleted records cannot be rebuilt without a snapshot.
        self.has_lost_snapshots = False

    @property
    def log(self) -> Log:
        return self.appender.log

    # The model

    def commits(self, producer_id: int, number: int) -> bool:
        return Random(f"{self.seed} {producer_id} {number}").random() < 0.55

    def own(self, producer_id: int) -> list[Written]:
        return [one for one in self.history if one.producer_id == producer_id]

    def unended(self, below: int) -> list[Written]:
        """Return the batches of the transactions that have no marker below an offset."""
        ended = {one[2:4] for one in self.history if not one.rows and one.offset < below}
        return [
            one for one in self.history if one.producer_id and one.rows and one[2:4] not in ended
        ]

    # The steps

    def write(self, batch: IncomingBatch, number: int, records: list[Keyed]) -> None:
        offset = self.log.end_offset
        self.appender.append(batch, epoch=self.epoch)
        rows = [(offset + at, *record) for at, record in enumerate(records)]
        self.history.append(
            Written(offset, self.log.end_offset, batch.header.producer_id, number, rows)
        )

    def records(self, *, are_aborted: bool) -> list[Keyed]:
        random = self.random
        return [
            (
                b"key %d" % random.randrange(8),
                None if are_aborted and random.random() < 0.3 else random.randbytes(20),
            )
            for _ in range(random.randint(1, 3))
        ]

    def write_ordinary(self) -> None:
        records = self.records(are_aborted=False)
        self.write(keyed_batch(records), 0, records)

    def write_transactional(self) -> None:
        producer_id = self.random.choice(PRODUCERS)
        own, kafka = self.own(producer_id), producer_id % 2 == 1
        if own and not own[-1].rows and own[-1].offset >= self.high_watermark:
            return  # The coordinator still waits for the marker.
        number = 1 + sum(not one.rows for one in own)
        epoch, committed = 0 if kafka else number, self.commits(producer_id, number)
        if self.random.random() < 0.4:
            next_epoch = epoch + (not kafka and number % 2)
            self.write(
                marker(producer_id, number, committed=committed, epoch=next_epoch), number, []
            )
            return
        sequence = sum(len(one.rows) for one in own if kafka or one.number == number)
        records = self.records(are_aborted=not committed)
        batch = transactional(records, producer_id, sequence, epoch=epoch, kafka=kafka)
        if self.log.check_producers([batch.header], 0) != [APPEND]:
            assert self.log.start_offset > own[-1].offset  # Its last batch was deleted.
        self.write(batch, number, records)

    def boundaries(self) -> list[int]:
        ends = [one.next_offset for one in self.history]
        return [self.high_watermark, *(end for end in ends if end > self.high_watermark)]

    def advance_high_watermark(self) -> None:
        self.high_watermark = max(self.random.choices(self.boundaries(), k=2))

    def truncate(self) -> None:
        end = self.random.choice(self.boundaries())
        assert self.log.truncate_to(end) == end
        self.history = [one for one in self.history if one.offset < end]
        self.epoch += 1

    def delete_records(self) -> None:
        start = self.log.start_offset
        self.log.delete_before(self.random.randint(start, (start + self.high_watermark + 1) // 2))

    def retain(self) -> None:
        self.log.retain(Timeline(1_000), self.high_watermark)

    def compact(self) -> None:
        self.now_ms += 10
        self.compacted_end = max(self.compacted_end, self.log.stable_offset(self.high_watermark))
        compact(
            self.appender,
            now_ms=self.now_ms,
            end_offset=self.high_watermark,
            all_in_sync=self.random.random() < 0.8,
            keys_max=self.random.choice((3, 1000, 1000)),
        )

    def reopen(self) -> None:
        files = self.appender.files
        self.appender = Appender(files, self.config, recovery_point_bytes=self.recovery_point_bytes)
        assert self.log.failure is None

    def restart(self) -> None:
        self.appender.directory.close()
        self.reopen()

    def lose_power(self) -> None:
        """Lose power, in most cases in the middle of a job."""
        job = self.random.choice((self.compact, self.compact, self.delete_records, self.retain))
        runs_to_its_end(self.appender.files, self.random.randrange(self.JOB_OPERATIONS), job)
        self.appender.files = self.appender.files.copy()
        self.appender.files.power_loss(self.random, keep=0.5)
        self.reopen()

    def lose_snapshots(self) -> None:
        files, folder = self.appender.files, self.appender.folder
        self.appender.directory.close()
        for name in files.list_directory(folder):
            if name.endswith(SNAPSHOT_SUFFIX) and self.random.random() < 0.7:
                self.has_lost_snapshots = True
                if self.random.random() < 0.5:
                    files.remove(f"{folder}/{name}")
                else:
                    file = files.open(f"{folder}/{name}")
                    file.write(file.size() // 2, [b"garbage"])
                    file.close()
        self.reopen()

    def fail_over(self) -> None:
        """Continue on a new replica."""
        before = committed_rows(self.log, self.high_watermark)
        self.appender = replicated(self.appender)
        self.epoch += 1
        assert committed_rows(self.log, self.high_watermark) == before

    # The checks

    def check(self) -> None:
        log, watermark = self.log, self.high_watermark
        start, stable = log.start_offset, log.stable_offset(watermark)
        unstable = self.unended(watermark)
        lowest = min([watermark, *(max(one.offset, start) for one in unstable)])
        highest = min(
            [watermark, *(max(one.offset, start) for one in unstable if one.next_offset > start)]
        )
        is_exact = not (self.has_lost_snapshots and start)
        assert lowest <= stable <= (lowest if is_exact else highest)
        self.check_records(start, stable)
        if is_exact:
            self.check_producers()
        self.seen["deleted inside a transaction"] += any(one.offset < start for one in unstable)

    def check_records(self, start: int, stable: int) -> None:
        expected = [
            row
            for one in self.history
            if not one.producer_id or self.commits(one.producer_id, one.number)
            for row in one.rows
            if start <= row[0] < stable
        ]
        newest = {row[1]: row for row in expected}.values()
        required = {*newest, *(row for row in expected if row[0] >= self.compacted_end)}
        assert required <= set(committed_rows(self.log, self.high_watermark)) <= set(expected)

    def check_producers(self) -> None:
        still_open = self.unended(self.log.end_offset)
        for producer_id in PRODUCERS:
            state = self.log.producers.get(producer_id)
            number = sum(not one.rows for one in self.own(producer_id))
            assert (state.ended_number if state else 0) == number
            first = next((one.offset for one in still_open if one.producer_id == producer_id), None)
            assert (state.open.start_offset if state and state.open else None) == first

    def run(self) -> None:
        weights = {
            self.write_ordinary: 6,
            self.write_transactional: 50,
            self.advance_high_watermark: 20,
            self.truncate: 3,
            self.delete_records: self.random.choice((0, 2)),
            self.retain: 2,
            self.compact: 8,
            self.restart: 1,
            self.lose_power: 4,
            self.lose_snapshots: self.random.choice((0, 2)),
            self.fail_over: 1,
        }
        for step in self.random.choices(list(weights), list(weights.values()), k=STEPS):
            step()
            self.check()
        stored = {header.base_offset for header, _ in batches_of(self.log) if is_marker(header)}
        markers = {one.offset for one in self.history if not one.rows}
        self.seen["removed marker"] += any(one >= self.log.start_offset for one in markers - stored)


class SealingWorld(World):
    """Seals the log instead of compacting it. With an odd seed, it alternates between the two."""

    JOB_OPERATIONS = 150

    def compact(self) -> None:
        log, random = self.log, self.random
        compacts = self.seed % 2 == 1 and random.random() < 0.3
        log.configure(replace(self.config, compacted=compacts, segment_bytes=10**6))
        policy = SealPolicy(file_bytes=random.choice((4000, 10**6)), quiet_ms=0)
        now_ms = random.choice((1_000, 10**12))  # Old segments are merged whatever their sizes.
        kinds = seal(log, policy, now_ms=now_ms, high_watermark=self.high_watermark)
        self.seen.update(kind.name for kind in kinds)
        log.configure(self.config)
        if compacts:
            super().compact()

    def check_records(self, start: int, stable: int) -> None:
        super().check_records(start, stable)
        sealed = [
            offset
            for offset, _, _ in committed_rows(self.log, self.high_watermark)
            if self.log.segments.holding(offset).name.is_sealed
        ]
        assert [offset for offset in parquet_offsets(self.appender) if offset >= start] == sealed


@pytest.mark.sampled
@pytest.mark.parametrize("first_seed", range(0, 40, 10))
def test_readers_see_exactly_the_committed_records(first_seed: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(first_seed, first_seed + 10):
        try:
            World(seed, seen).run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    assert seen["removed marker"]
    assert seen["deleted inside a transaction"]


def test_sealing_keeps_exactly_the_committed_records() -> None:
    seen: Counter[str] = Counter()
    for seed in range(6):
        try:
            world = SealingWorld(seed, seen)
            world.config = replace(world.config, retention_bytes=None if seed % 4 else 30_000)
            world.restart()
            world.run()
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    assert all(seen[kind.name] for kind in RewriteKind if kind is not RewriteKind.REFRESH)
