"""A shard's state machine whose results are stored immediately, with a manual clock."""

from itertools import count

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.record_codec import decode_record, encode_record
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicInfo
from millstream_server.coordinator.shards.state_machine import Moment
from tests.fakes.group_rules import contents, replayed
from tests.fakes.group_world import Observer

LOGS, JOBS = TopicInfo(b"l" * 16, "logs", 4), TopicInfo(b"j" * 16, "jobs", 2)
SESSION_MS, REBALANCE_MS = 1_000, 3_000


def refused(reason):
    return pytest.raises(ServiceError, match=f"^{reason}:")


class StoredShard:
    """Tests use one group, "g"."""

    def __init__(self, **config):
        self.config = CoordinatorConfig(**config)
        self.observer = Observer()
        self.topics = TopicIndex([LOGS, JOBS])
        self.now = Moment(0, Timeline(1_700_000_000_000))
        self.log = []
        # Deferred responses, by ticket.
        self.answers = {}
        self.numbers = count(100)
        self.take_over()

    @property
    def group(self):
        return self.core.state.group("g")

    def store(self, result):
        self.log += result.records
        self.core.responses_sent(result, self.now)
        for ticket, answer in result.answers:
            assert ticket not in self.answers
            self.answers[ticket] = answer
        return result.reply

    def take_over(self):
        self.core = GroupShard(
            self.config, self.observer, lambda: str(next(self.numbers)), lambda: self.topics
        )
        for record in self.log:
            self.core.apply(decode_record(*encode_record(record)))
        self.store(self.core.loaded(self.now))

    def compact(self):
        """Keep only the newest value of each key, and check that this is the whole state."""
        newest = {encode_record(record)[0]: at for at, record in enumerate(self.log)}
        kept = [self.log[at] for at in sorted(newest.values())]
        self.log = [record for record in kept if record.value is not None]
        state = replayed(self.log)
        assert contents(state) == contents(self.core.state)
        assert state.classic_bytes == self.core.state.classic_bytes

    def change_topics(self, *topics):
        self.topics = TopicIndex(topics)
        self.store(self.core.topics_changed(self.topics, self.now))

    def wait(self, duration_ms):
        """Let time pass; timers fire when they are due."""
        end_ms = self.now.monotonic_ms + duration_ms
        while self.now.monotonic_ms < end_ms:
            self.stall(min(end_ms, self.core.next_timer_ms()) - self.now.monotonic_ms)

    def stall(self, duration_ms):
        """Let time pass; timers fire afterwards."""
        self.now = Moment(
            self.now.monotonic_ms + duration_ms, Timeline(self.now.wall_ms + duration_ms)
        )
        for result in self.core.fire(self.now):
            self.store(result)
