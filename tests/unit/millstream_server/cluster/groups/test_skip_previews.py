"""A skip's preview survives a failure of the decoder, and decodes nothing that is hidden."""

import asyncio

import pytest

from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream.v1.group_coordinator_service_pb2 import SkippedRecord
from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.groups import skip_previews

RECORDS = [SubscribedRecord(offset=offset, value=b"bytes") for offset in range(4)]


async def crash():
    raise ServiceError(Reason.UNAVAILABLE, "the worker has exited")


async def stall():
    await asyncio.Event().wait()


def preview(decode, hides_content=False):
    return asyncio.run(skip_previews.previewed(RECORDS, decode, hides_content=hides_content))


@pytest.mark.parametrize("failure", [crash, stall])
def test_the_skipped_record_is_decoded_although_an_earlier_one_fails(failure, monkeypatch):
    async def decode(record):
        if record.offset == 1:
            await failure()
        return SearchHit(decoded_value={"text": "text"})

    monkeypatch.setattr(skip_previews, "_DECODING_S", 0)
    entries = preview(decode)
    assert [entry.decoded_value.text for entry in entries] == ["text", "", "", "text"]
    assert [entry.value for entry in entries] == [b"bytes"] * 4


def test_a_node_without_a_decoder_lists_the_bytes():
    assert [entry.value for entry in preview(None)] == [b"bytes"] * 4


def test_hidden_records_have_only_offsets_even_if_they_can_be_decoded():
    async def decode(_):
        return SearchHit(decoded_key={"text": "card"}, decoded_value={"text": "secret"})

    assert preview(decode, hides_content=True) == [SkippedRecord(offset=n) for n in range(4)]
