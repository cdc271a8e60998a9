"""The topic setting ``search.mode``."""

import pytest

from millstream_metadata.topics.search_mode import reads_events
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute


def requests_for(mode):
    yield ExecuteRequest(create_topic={"name": "b", "configs": {"search.mode": mode}})
    yield ExecuteRequest(alter_configs={"topic": "a", "set": {"search.mode": mode}})


def old_image():
    return images.after(images.image_with(1), images.add_topic(1, (1,), name="a"))


def test_a_topic_has_events_if_its_setting_says_so():
    old = old_image()
    assert not reads_events(old.topic("a").configs)
    for request in requests_for(" events"):
        image, _ = execute(images.after(old, images.raise_version(old)), request)
        assert reads_events((image.topic("b") or image.topic("a")).configs)


def test_a_misspelled_search_mode_is_rejected():
    for request in requests_for("event"):
        with pytest.raises(ServiceError, match="did you mean events"):
            execute(old_image(), request)
