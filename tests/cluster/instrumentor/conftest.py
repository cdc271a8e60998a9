"""The fixture that instruments the SDK and collects its spans."""

import uuid
from collections.abc import Iterator

import pytest
from opentelemetry import context

from millstream import Admin, NewTopic
from millstream.opentelemetry import MillstreamInstrumentor
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.instrumentor.traced import Traced


@pytest.fixture
def traced(shared_node: EmbeddedNode) -> Iterator[Traced]:
    made = Traced(shared_node.address, f"jobs-{uuid.uuid4().hex[:8]}")
    with Admin(bootstrap_servers=made.servers) as admin:
        admin.create_topics([NewTopic(made.topic, 1)])
    instrumentor, before = MillstreamInstrumentor(), context.get_current()
    instrumentor.instrument(tracer_provider=made.provider)
    yield made
    instrumentor.uninstrument()
    assert context.get_current() is before
