"""A transactional producer of Kafka's protocol, whose transactions all have the same epoch.

Like Kafka's clients, it keeps its epoch after it has retried a request. It asks for a new epoch
only after a failed batch, a failed EndTxn or an abort by the coordinator.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from kio.schema.errors import ErrorCode

from tests.fakes.kafka_batches import Sent, changed, kafka_batch
from tests.simulation.world.group_history import Place
from tests.simulation.world.kafka.client import KafkaClient
from tests.simulation.world.kafka.fetcher import Position
from tests.simulation.world.plan import ProgramPlan
from tests.simulation.world.transactions.ledger import Transaction, Write
from tests.simulation.world.transactions.programs import GROUP_ID, Stage

_TRANSACTIONAL = 0x10
_TRANSACTION_KEY = 1
_BROKER_TIMEOUT_S = 2.0
_CODECS = (0, 0, 2, 3, 4)
# Errors after which the request may still take effect.
_IN_DOUBT = (
    None,
    ErrorCode.not_coordinator,
    ErrorCode.coordinator_not_available,
    ErrorCode.coordinator_load_in_progress,
    ErrorCode.request_timed_out,
    ErrorCode.unknown_server_error,
)
_PRODUCE_FAILS = (
    ErrorCode.invalid_producer_epoch,
    ErrorCode.producer_fenced,
    ErrorCode.invalid_txn_state,
    ErrorCode.invalid_producer_id_mapping,
    ErrorCode.out_of_order_sequence_number,
    ErrorCode.unknown_producer_id,
)


class ProducerFailed(Exception):
    """The producer was fenced, or has run out of patience. Its program must exit."""


class KafkaProducer:
    """Runs one transaction at a time. Its methods raise ProducerFailed."""

    def __init__(self, stage: Stage, plan: ProgramPlan, client: KafkaClient) -> None:
        self._stage = stage
        self._ledger = stage.ledger
        self._plan = plan
        self._client = client
        self._incarnation = stage.ledger.new_producer(plan.transactional_id, keeps_epoch=True)
        self._identity = {"producer_id": -1, "producer_epoch": -1}
        self._needs_epoch = True
        # Whether an attempt of the last request to a coordinator had an unknown outcome.
        self._in_doubt = False
        self._sequences: dict[Place, int] = defaultdict(int)
        self._coordinators: dict[str, str | None] = {}
        # Set by a fault: the network holds the next Produce request for this long. If
        # ``duplicates`` is true, it also delivers the request on time.
        self.delay_s = 0.0
        self.duplicates = False

    async def prepare(self) -> None:
        """Get a new epoch if the producer needs one."""
        if not self._needs_epoch:
            return
        client, name = self._client, self._plan.transactional_id
        if client.version("init_producer_id") < 3 and self._identity["producer_id"] >= 0:
            # This version cannot name the current epoch, so the request is a takeover.
            self._incarnation = self._ledger.new_producer(name, keeps_epoch=True)
        timeout_s = self._plan.timeout_ms / 1000
        response, code = await self._ask("init_producer_id", transaction_timeout=timeout_s)
        if code is not ErrorCode.none:
            raise ProducerFailed
        self._identity = {key: getattr(response, key) for key in self._identity}
        self._incarnation.ready_s = min(self._incarnation.ready_s, self._ledger.now_s())
        self._sequences.clear()
        self._needs_epoch = False

    def begin(self) -> Transaction:
        """Begin a transaction, after ``prepare``."""
        return self._ledger.begin(self._incarnation)

    async def run(
        self, transaction: Transaction, offsets: Mapping[Place, Position], **member: Any
    ) -> bool:
        """Write records and offsets, and end the transaction. Return True if it is known to be
        committed. ``member`` has the fields that name the member of the group."""
        plan, random = self._plan, self._client.process.random
        commit = True
        for _ in range(random.choice((1, 1, 2))):
            commit = commit and await self._write(transaction)
            await asyncio.sleep(random.uniform(0, plan.work_s))
        if commit and offsets:
            commit = await self._add_offsets(offsets, member)
            await asyncio.sleep(random.uniform(0, plan.work_s))
        if commit := commit and random.random() >= plan.abort_share:
            self._ledger.commit_requested(transaction)
        _, code = await self._ask("end_txn", committed=commit)
        ended = code is ErrorCode.none
        if commit and (ended or not self._in_doubt):
            self._ledger.answered(transaction, committed=ended)
        self._needs_epoch |= not ended
        if commit and ended:
            self._stage.world.count("kafka_transactions_committed")
        return commit and ended

    async def _ask(
        self,
        api: str,
        result_of: Callable[[Any], ErrorCode] = lambda response: response.error_code,
        **values: Any,
    ) -> tuple[Any, ErrorCode | None]:
        """Send a request to its coordinator until the response is final."""
        client, name = self._client, self._plan.transactional_id
        key, key_type = (GROUP_ID, 0) if api == "txn_offset_commit" else (name, _TRANSACTION_KEY)
        values |= {"transactional_id": name, **self._identity}
        values |= {f"v3_and_below_{field}": value for field, value in values.items()}
        self._in_doubt = False
        end_s = self._ledger.now_s() + self._plan.patience_ms / 1000
        while self._ledger.now_s() < end_s:
            if self._coordinators.get(key) is None:
                self._coordinators[key] = await client.find_coordinator(key, key_type)
            if (host := self._coordinators[key]) is not None:
                response = await client.send(host, api, **values)
                code = result_of(response) if response is not None else None
                if code:
                    client.last_error = f"{api}: {code.name}"
                    client.world.count(f"kafka_error_{api}_{code.name}")
                if code in _IN_DOUBT:
                    self._in_doubt, self._coordinators[key] = True, None
                elif code is not ErrorCode.concurrent_transactions:
                    self._needs_epoch |= code is ErrorCode.invalid_producer_epoch
                    return response, code
            await client.back_off()
        raise ProducerFailed

    async def _write(self, transaction: Transaction) -> bool:
        """Write a few records. Return False if the transaction must be aborted."""
        client = self._client
        known = {write.place for write in transaction.writes}
        batches: dict[Place, list[tuple[Write, bytes]]] = defaultdict(list)
        for write, value in self._stage.new_writes(transaction, self._plan, client.process.random):
            batches[write.place].append((write, value))
        if added := [(place, place[1]) for place in batches if place not in known]:
            _, code = await self._ask(
                "add_partitions_to_txn",
                lambda response: _first_error(
                    one.partition_error_code
                    for topic in response.results_by_topic_v3_and_below
                    for one in topic.results_by_partition
                ),
                topics=client.by_topic("partitions", added),
            )
            if code:
                return False
        stored = all(await asyncio.gather(*(self._produce(*one) for one in batches.items())))
        self._needs_epoch |= not stored
        return stored

    async def _produce(self, place: Place, writes: list[tuple[Write, bytes]]) -> bool:
        client, process, tokens = self._client, self._client.process, self._stage.world.tokens
        batch = kafka_batch(
            [
                Sent(value, write.key, process.wall_ms(), tokens.headers(process.random))
                for write, value in writes
            ],
            process.random.choice(_CODECS),
            producer_id=self._identity["producer_id"],
            sequence=self._sequences[place],
        )
        attributes = int.from_bytes(batch[21:23]) | _TRANSACTIONAL
        batch = changed(
            batch, attributes=attributes, producer_epoch=self._identity["producer_epoch"]
        )
        self._sequences[place] += len(writes)
        end_s = self._ledger.now_s() + self._plan.patience_ms / 1000
        while self._ledger.now_s() < end_s:
            if place in client.leaders:
                send = partial(self._send, place, batch)
                if self.delay_s:
                    process.call_in(self.delay_s, send)
                    self.delay_s = 0.0
                    if not self.duplicates:
                        return False
                response = await send()
                result = response and response.responses[0].partition_responses[0]
                if not client.failed("produce", result):
                    for offset, (write, _) in enumerate(writes, result.base_offset):
                        self._ledger.acknowledged(
                            write, offset if result.base_offset >= 0 else None
                        )
                    return True
                if result is not None and result.error_code in _PRODUCE_FAILS:
                    return False
            await client.refresh()
        return False

    def _send(self, place: Place, batch: bytes) -> "asyncio.Future[Any]":
        client = self._client
        entry = {"index": place[1], "records": batch}
        return client.send(
            client.leaders[place].host,
            "produce",
            transactional_id=self._plan.transactional_id,
            acks=-1,
            timeout=_BROKER_TIMEOUT_S,
            topic_data=client.by_topic("partition_data", [(place, entry)]),
        )

    async def _add_offsets(self, offsets: Mapping[Place, Position], member: dict[str, Any]) -> bool:
        _, code = await self._ask("add_offsets_to_txn", group_id=GROUP_ID)
        if code:
            return False
        entries = {
            place: {
                "partition_index": place[1],
                "committed_offset": position.offset,
                "committed_leader_epoch": position.epoch,
                "committed_metadata": None,
            }
            for place, position in offsets.items()
        }
        _, code = await self._ask(
            "txn_offset_commit",
            lambda response: _first_error(
                one.error_code for topic in response.topics for one in topic.partitions
            ),
            group_id=GROUP_ID,
            topics=self._client.by_topic("partitions", entries.items()),
            **member,
        )
        return not code


def _first_error(codes: Any) -> ErrorCode:
    return next(filter(None, codes), ErrorCode.none)
