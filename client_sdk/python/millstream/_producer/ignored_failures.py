"""Turns off the failure checks of a producer that another part of Millstream owns."""

from typing import Protocol

from millstream._producer.core import ProducerCore
from millstream._producer.failed_sends import FailedSends


class _AnyProducer(Protocol):
    _core: ProducerCore
    _sends: FailedSends


def ignore_failures(producer: _AnyProducer) -> None:
    """Report failures only to receipts and callbacks, for an owner that has its own rules.

    ``flush`` and ``close`` then raise no delivery error, and a commit ignores failed sends.
    """
    producer._core.unreported.is_enabled = producer._sends.is_enabled = False
