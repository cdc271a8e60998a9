"""The generated readers and writers agree with kio, and reject malformed messages."""

import contextlib
import struct
from random import Random

import pytest
from kio.schema.metadata.v12 import MetadataRequest

from millstream_server.kafka.protocol.encoding import wire
from millstream_server.kafka.protocol.encoding.wire import MalformedRequestError
from millstream_server.kafka.protocol.messages import fetch, metadata
from tests.fakes.kafka_client import decoded_response, encoded_request
from tests.fakes.kafka_messages import MODULES, RandomMessages
from tests.kafka.schemas import versions

pytestmark = pytest.mark.slow

every_request = pytest.mark.parametrize("name", MODULES)


@every_request
def test_what_kio_writes_is_read_the_same_in_every_version(name):
    messages = RandomMessages(Random(1))
    for request, _ in 10 * list(versions(name).values()):
        theirs, ours = messages.make(request)
        assert MODULES[name].API.read_request(memoryview(encoded_request(theirs))) == ("test", ours)


@every_request
def test_what_we_write_is_read_the_same_by_kio_in_every_version(name):
    api, messages = MODULES[name].API, RandomMessages(Random(2))
    for version, (_, response) in 10 * list(versions(name).items()):
        theirs, ours = messages.make(response)
        data = b"".join(api.write_response(version, 7, ours))
        assert int.from_bytes(data[:4]) == len(data) - 4
        assert decoded_response(data[4:], api.key, version) == (7, theirs)


@every_request
def test_a_response_made_for_one_version_can_be_written_in_all(name):
    api, messages = MODULES[name].API, RandomMessages(Random(3))
    for _, response in versions(name).values():
        _, ours = messages.make(response)
        for version in api.writers:
            data = b"".join(api.write_response(version, 7, ours))
            assert decoded_response(data[4:], api.key, version)[0] == 7


@every_request
def test_a_request_that_is_cut_off_or_changed_raises_nothing_but_malformed(name):
    api, random = MODULES[name].API, Random(4)
    for request, _ in versions(name).values():
        data = encoded_request(RandomMessages(random).make(request)[0])
        for size in range(len(data)):
            with pytest.raises(MalformedRequestError):
                api.read_request(memoryview(data)[:size])
        for _ in range(100):
            changed = bytearray(data)
            changed[random.randrange(4, len(data))] = random.choice((0, 1, 0x7F, 0x80, 0xFF))
            with contextlib.suppress(MalformedRequestError):
                api.read_request(memoryview(changed))


def test_unknown_tagged_fields_are_skipped():
    plain = encoded_request(MetadataRequest(topics=None, include_topic_authorized_operations=True))
    tags = wire.tagged_fields([(5, [b"new"]), (300, [bytes(200)])])
    tagged = plain[:14] + tags + plain[15:-1] + tags
    read = metadata.API.read_request
    assert read(memoryview(tagged)) == read(memoryview(plain))


def test_a_huge_count_is_refused_before_anything_is_made_for_it():
    data = struct.pack(">hhih", 3, 12, 1, -1) + b"\0" + b"\xff\xff\xff\xff\x0f"
    with pytest.raises(MalformedRequestError, match="more than 25000 elements"):
        metadata.API.read_request(memoryview(data))


def test_the_elements_of_all_arrays_count_together():
    topic = struct.pack(">hi", 0, 300) + bytes(16 * 300)
    data = struct.pack(">hhih17xi", 1, 4, 1, -1, 200) + 200 * topic
    with pytest.raises(MalformedRequestError, match="more than 25000 elements"):
        fetch.API.read_request(memoryview(data))


def test_a_string_that_is_too_long_is_cut_between_characters():
    assert wire.string("ä" * 20_000)[2:].decode() == "ä" * 16_383


def test_settings_of_thousands_of_topics_fit_one_request_up_to_a_limit():
    def read(topics, keys):
        resource = struct.pack(">bhi", 2, 0, keys) + keys * struct.pack(">hbh", 0, 1, -1)
        data = struct.pack(">hhihi", 44, 0, 1, -1, topics) + topics * resource + b"\0"
        return MODULES["incremental_alter_configs"].API.read_request(memoryview(data))[1]

    assert len(read(2_000, 30).resources) == 2_000
    with pytest.raises(MalformedRequestError, match="more than 25000 elements"):
        read(25_001, 0)
    with pytest.raises(MalformedRequestError, match="more than 500000 elements"):
        read(21, 25_000)
