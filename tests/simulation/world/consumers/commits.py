"""Every form of ``commit``."""

from collections.abc import Awaitable, Callable
from random import Random

from millstream import AsyncConsumer, InvalidCommitOffsetError, OffsetAndMetadata, TopicPartition
from tests.simulation.world.consumers.account import Account
from tests.simulation.world.consumers.reads import Reads


class Commits:
    """Each method makes one call, and records it in the account. Raises MillstreamError."""

    def __init__(
        self, consumer: AsyncConsumer, account: Account, reads: Reads, random: Random
    ) -> None:
        self._consumer = consumer
        self._account = account
        self._reads = reads
        self._random = random
        self.all: dict[str, Callable[[], Awaitable[None]]] = {
            "commit": self.commit,
            "commit_asynchronous": self._commit_asynchronous,
            "commit_record": self._commit_record,
            "commit_offsets": self._commit_offsets,
        }

    async def commit(self) -> None:
        """Commit the positions. If the coordinator responds, it must have accepted those that are
        behind the committed offset because of a seek."""
        account, ledger = self._account, self._account.ledger
        expected = account.expect_positions(self._consumer.assignment(), "has called commit()")
        try:
            with account.committing():
                await self._consumer.commit(timeout_ms=self._random.choice((None, 1_000)))
        except InvalidCommitOffsetError:
            # Under faults, a late commit of the former owner may have overtaken this one.
            for due in expected if ledger.is_calm else ():
                if due.place in self._consumer.assignment():
                    ledger.check_due(due)
            raise
        else:
            for due in expected:
                ledger.check_due(due)
        finally:
            for due in expected:
                ledger.waive(due)

    async def _commit_asynchronous(self) -> None:
        with self._account.committing():
            await self._consumer.commit(asynchronous=True)

    def _places(self) -> list[TopicPartition]:
        return [TopicPartition(*one) for one in self._account.places if one in self._reads.records]

    async def _commit_record(self) -> None:
        """The record may be from an earlier assignment, and so behind the committed offset."""
        if places := self._places():
            place = self._random.choice(places)
            record = self._reads.records[place]
            with self._account.committing({place: record.offset + 1}):
                if self._random.random() < 0.5:
                    await self._consumer.commit(record)
                else:
                    await self._consumer.commit(message=record, asynchronous=True)

    async def _commit_offsets(self) -> None:
        offsets = {
            place: max(0, self._reads.records[place].offset + 1 - self._random.choice((0, 0, 3)))
            for place in self._places()
        }
        with self._account.committing(offsets):
            await self._consumer.commit(
                {place: OffsetAndMetadata(offset, "note") for place, offset in offsets.items()}
            )
