"""The shipper's position advances only when all batches of its entries are acknowledged."""

from contextlib import nullcontext
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from millstream import MillstreamError, ProducerConfig, TimedOutError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.delivery.sender import EntrySender


class Batch:
    """A producer's batch, which the test settles."""

    done = False
    error = throttled = last_failure = None

    def __init__(self):
        self.claims = {}

    def error_of(self, _):
        return self.error

    def add_waiter(self, _):
        pass

    drop_waiter = add_waiter


@pytest.fixture
def batches():
    return Batch(), Batch()


@pytest.fixture
def sender(batches, monkeypatch):
    """A sender whose producer divides the entries between the two batches."""
    monkeypatch.setattr(
        "millstream_server.shipper.delivery.sender.record_bytes_max", lambda *_: 999
    )

    @dataclass(frozen=True)
    class Connected(Invocation):
        def producer(self, _):
            return SimpleNamespace(
                _config=ProducerConfig.resolve(self.settings),
                partitions_for=lambda _: [0],
                send_many=lambda *_, **__: SimpleNamespace(
                    runs=[(each, 0, [0]) for each in batches]
                ),
            )

        def admin(self):
            admin = SimpleNamespace(
                describe_topics=lambda _: [SimpleNamespace(configs={}, topic_id=b"id")],
                describe_permissions=lambda topics: SimpleNamespace(topics={"logs": []}),
            )
            return nullcontext(admin)

    sender = EntrySender(Connected(Output()), "logs", ShipReport(Output()))
    sender.connect()
    return sender


def send(sender):
    """Send two entries, and return a list that gets an item when they count as delivered."""
    delivered = []
    sender.send(b"file", (), [(b"one", 1, ()), (b"two", 2, ())], lambda: delivered.append(True))
    return delivered


def test_entries_are_delivered_only_with_their_last_batch(sender, batches):
    delivered = send(sender)
    batches[0].done = True
    assert isinstance(sender.settle(0), TimedOutError)
    assert not delivered
    batches[1].done = True
    assert sender.settle(0) is None
    assert delivered


def test_entries_are_not_delivered_if_their_last_batch_fails(sender, batches):
    delivered = send(sender)
    batches[0].done = batches[1].done = True
    batches[1].error = MillstreamError("the batch was rejected")
    with pytest.raises(MillstreamError, match="rejected"):
        sender.settle(0)
    assert not delivered
