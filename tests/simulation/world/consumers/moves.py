"""Every call that seeks, pauses or resumes. None of them waits, so any code can make them."""

from collections.abc import Callable
from random import Random

from millstream import AsyncConsumer, TopicPartition
from tests.simulation.world.consumers.account import Account
from tests.simulation.world.consumers.reads import Reads
from tests.simulation.world.consumers.targets import Target

_FAR_FUTURE_MS = 1 << 50
_DISTANCES = (1, 3, 10, 50)


class Moves:
    """Each method makes one call for an assigned partition, and records it in the account."""

    def __init__(
        self, consumer: AsyncConsumer, account: Account, reads: Reads, random: Random
    ) -> None:
        self._consumer = consumer
        self._account = account
        self._reads = reads
        self._random = random
        self.all: dict[str, Callable[[TopicPartition], None]] = {
            "seek_back": lambda place: self._seek_by(place, -random.choice(_DISTANCES)),
            "seek_ahead": lambda place: self._seek_by(place, random.choice(_DISTANCES)),
            "seek_to_beginning": self._seek_to_beginning,
            "seek_to_end": self._seek_to_end,
            "seek_to_committed": self._seek_to_committed,
            "seek_to_time": self._seek_to_time,
            "pause": self._pause,
            "resume": lambda _: self.resume(),
        }

    def seek(self, place: TopicPartition, offset: int) -> None:
        """Seek to an offset."""
        self._consumer.seek(place, offset)
        self._account.sought(place, Target.at(offset))

    def _seek_by(self, place: TopicPartition, distance: int) -> None:
        ledger = self._account.ledger
        end = max(ledger.received_end(place), self._consumer.highwater(place) or 0)
        self.seek(place, min(max(0, ledger.stored(place) + distance), end))

    def _seek_to_beginning(self, place: TopicPartition) -> None:
        places = [place] if self._random.random() < 0.7 else []
        self._consumer.seek_to_beginning(*places)
        for one in places or sorted(self._consumer.assignment()):
            self._account.sought(one, Target.looked_up(0, 0))

    def _seek_to_end(self, place: TopicPartition) -> None:
        self._consumer.seek_to_end(place)
        self._account.sought(place, self._end_of(place))

    def _end_of(self, place: TopicPartition) -> Target:
        return Target.looked_up(self._account.ledger.received_end(place))

    def _seek_to_committed(self, place: TopicPartition) -> None:
        self._consumer.seek_to_committed(place)
        self._account.sought(place, self._account.ledger.committed_target(place))

    def _seek_to_time(self, place: TopicPartition) -> None:
        record = self._reads.records.get(place)
        if record is None:
            self._consumer.seek_to_time(_FAR_FUTURE_MS, place)
            self._account.sought(place, self._end_of(place))
        else:
            earlier_ms = self._random.choice((0, 500, 3_000))
            self._consumer.seek_to_time(record.timestamp_ms - earlier_ms, place)
            self._account.sought(place, Target.looked_up(0, record.offset))

    def _pause(self, place: TopicPartition) -> None:
        self._consumer.pause(place)
        self._account.set_paused(place, True)

    def resume(self) -> None:
        """Resume all paused partitions."""
        places = sorted(self._consumer.paused())
        self._consumer.resume(*places)
        for place in places:
            self._account.set_paused(place, False)
