"""A transactional producer's calls to the coordinators, with their retries."""

import asyncio

from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.config import ProducerConfig
from millstream._client.transaction_input import GroupOffsets
from millstream._errors import (
    MillstreamError,
    TransactionAbortedError,
    UnknownTopicError,
)
from millstream._errors.status import from_reason
from millstream._producer.call import ProducerIdentity
from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream.v1 import transaction_service_pb2 as pb

# How long calls go through any broker after the coordinator has failed to respond directly.
_FALLBACK_MS = 30_000


class TransactionCalls:
    """Each method retries for ``timeout_ms`` or default.api.timeout.ms. Raises MillstreamError."""

    def __init__(self, config: ProducerConfig, client: AsyncClient) -> None:
        self._config = config
        self._client = client
        self._coordinator_id: int | None = None
        # The node that has failed to respond directly, and the time until which it is avoided.
        self._avoided: tuple[int | None, int] = None, 0

    async def init(
        self, current: ProducerIdentity | None, timeout_ms: int | None = None
    ) -> ProducerIdentity:
        """Take over the transactional id, or with ``current`` get a new epoch for it."""
        request = pb.InitTransactionsRequest(
            transactional_id=self._config.transactional_id,
            timeout_ms=self._config.transaction_timeout_ms,
            current=None if current is None else _as_message(current),
        )
        response = await self._client.call(
            methods.INIT_TRANSACTIONS, request, timeout_ms=timeout_ms
        )
        return self._identity(response)

    async def end(self, identity: ProducerIdentity, *, commit: bool) -> ProducerIdentity:
        """Commit or abort, and return the identity for the next transaction."""
        request = pb.EndTransactionRequest(
            transactional_id=self._config.transactional_id,
            producer=_as_message(identity),
            commit=commit,
        )
        client = self._client
        tried_id: int | None = None

        def address() -> str:
            """Return the coordinator for the first attempt. Any broker forwards the others."""
            nonlocal tried_id
            if tried_id is not None:
                self._avoided = tried_id, client.now_ms() + _FALLBACK_MS
            tried_id, self._coordinator_id = self._reachable_coordinator(), None
            if tried_id is None:
                return client.addresses.current()
            return client.cluster.nodes[tried_id].address

        response = await client.call(methods.END_TRANSACTION, request, address_of=address)
        return self._identity(response)

    async def commit_offsets(
        self, identity: ProducerIdentity, offsets: GroupOffsets, timeout_ms: int | None
    ) -> None:
        """Add offsets to the transaction."""
        request = group_pb.CommitTransactionOffsetsRequest(
            group_id=offsets.group_id,
            offsets=offsets.offsets,
            transactional_id=self._config.transactional_id,
            producer=_as_message(identity),
            member_id=offsets.member_id,
            member_epoch=offsets.member_epoch,
        )
        client = self._client
        attempts = client.attempts(timeout_ms)
        while True:
            left_ms = attempts.timeout_ms(client.now_ms(), self._config.default_api_timeout_ms)
            response = await client.call_group(
                offsets.group_id, methods.COMMIT_TRANSACTION_OFFSETS, request, timeout_ms=left_ms
            )
            error = _worst_error(response)
            if error is None:
                return
            # The consumer knows a topic's id only if the topic has existed.
            if isinstance(error, UnknownTopicError) and all(
                item.topic_id for item in offsets.offsets
            ):
                raise TransactionAbortedError(f"an input topic was deleted: {error.message}")
            client.forget_coordinator(offsets.group_id)
            await asyncio.sleep(attempts.delay_ms(error, client.now_ms(), idempotent=True) / 1000)

    def _reachable_coordinator(self) -> int | None:
        node_id = self._coordinator_id
        avoided_id, until_ms = self._avoided
        if node_id is None or (node_id == avoided_id and self._client.now_ms() < until_ms):
            return None
        return node_id if self._client.cluster.is_alive(node_id) else None

    def _identity(
        self, response: pb.InitTransactionsResponse | pb.EndTransactionResponse
    ) -> ProducerIdentity:
        self._coordinator_id = response.coordinator_id
        return ProducerIdentity(response.producer.producer_id, response.producer.epoch)


def _as_message(identity: ProducerIdentity) -> pb.ProducerEpoch:
    return pb.ProducerEpoch(producer_id=identity.producer_id, epoch=identity.epoch)


def _worst_error(response: group_pb.CommitTransactionOffsetsResponse) -> MillstreamError | None:
    """Return the error of an offset, preferring one that a retry cannot fix."""
    errors = [
        from_reason(
            result.error, f"{result.topic}-{result.partition}: {result.message}", result.retry
        )
        for result in response.results
        if result.error
    ]
    final = (
        error for error in errors if not error.retriable or isinstance(error, UnknownTopicError)
    )
    return next(final, errors[0] if errors else None)
