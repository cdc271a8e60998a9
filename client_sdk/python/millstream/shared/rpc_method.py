"""Describes an RPC: its path, its message types and whether it may be retried."""

from dataclasses import dataclass
from typing import Protocol

from millstream.v1 import group_coordinator_service_pb2 as group
from millstream.v1 import transaction_service_pb2 as transaction


class Message(Protocol):
    """The part of generated messages that is used here."""

    def SerializeToString(self) -> bytes:
        """Serialize the message."""


_WITH_HISTORY = (
    group.CommitOffsetsRequest,
    group.CommitTransactionOffsetsRequest,
    transaction.EndTransactionRequest,
)


@dataclass(frozen=True, slots=True)
class Method[Q: Message, R: Message]:
    """An RPC.

    Reads are ``idempotent``, and so are writes with a request id or a target state. They may be
    retried even if it is unknown whether the first attempt took effect.

    One attempt of a ``slow`` call may use the call's whole time limit. A retry after
    request.timeout.ms would only begin the same work again.
    """

    path: str
    request: type[Q]
    response: type[R]
    idempotent: bool = True
    slow: bool = False

    @property
    def needs_history(self) -> bool:
        """True if its requests hold a session id, an epoch or offsets, which a restore voids."""
        fields = self.request.DESCRIPTOR.fields_by_name  # type: ignore[attr-defined]
        return "request_id" in fields or self.request in _WITH_HISTORY


def method_of[Q: Message, R: Message](
    request: type[Q], response: type[R], *, idempotent: bool = True, slow: bool = False
) -> Method[Q, R]:
    """Describe the RPC that is named after its request, in a file with one service."""
    (service,) = request.DESCRIPTOR.file.services_by_name.values()  # type: ignore[attr-defined]
    path = f"/{service.full_name}/{request.__name__.removesuffix('Request')}"
    return Method(path, request, response, idempotent, slow)
