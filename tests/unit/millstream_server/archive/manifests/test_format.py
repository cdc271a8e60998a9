"""Manifests are documented JSON, and invalid ones are rejected."""

import json
import re

import pytest
from msgspec.structs import replace

from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    CorruptManifestError,
    ManifestHead,
    ManifestPage,
    ObjectRef,
    PageRef,
    SupersededObjects,
    decode_head,
    encode,
)
from millstream_server.archive.manifests.names import ObjectStem, cluster_folder
from millstream_server.storage.model.errors import NewerFormatError
from tests.fakes.manifests import FOLDER, ManifestWriter
from tests.fakes.memory_store import MemoryStore
from tests.repository import ROOT


@pytest.fixture
async def writer():
    writer = ManifestWriter(MemoryStore())
    await writer.append(10)
    return writer


def decode_with(head, **fields):
    return decode_head(json.dumps(json.loads(encode(head)) | fields).encode())


def test_the_manual_describes_every_field():
    described = re.findall(r"`(\w+)`", (ROOT / "docs/reference/archive-format.md").read_text())
    for kind in (
        ManifestHead,
        ManifestPage,
        PageRef,
        ArchivedSegment,
        SupersededObjects,
        ObjectRef,
    ):
        assert set(kind.__struct_fields__) <= set(described)


def test_unknown_fields_are_ignored_but_a_newer_version_is_not(writer):
    assert decode_with(writer.head, comment="") == writer.head
    with pytest.raises(NewerFormatError, match="upgrade"):
        decode_with(writer.head, format_version=2, pages="another type")


@pytest.mark.parametrize(
    "fields", [{"pages": []}, {"end_offset": 99}, {"sequence": "1"}, {"name": "../other.json"}]
)
def test_an_inconsistent_head_is_corrupt(writer, fields):
    with pytest.raises(CorruptManifestError):
        decode_with(writer.head, **fields)


async def test_a_pointer_has_the_last_epoch_and_only_certain_bounds(writer):
    assert (writer.pointer.oldest_ms, writer.pointer.max_timestamp_ms) == (0, 99)
    epochs = (3, 90), (4, 105), (5, 110)
    await writer.commit(replace(writer.entry(100, 110), oldest_ms=None, epochs=epochs))
    assert (writer.pointer.oldest_ms, writer.pointer.last_epoch) == (None, 4)


async def test_a_key_shows_the_commit_that_its_object_was_written_for(writer):
    writer.epoch = 7
    revision = await writer.append(10)
    assert {ObjectStem.parse(FOLDER.key(name))[:2] for name in revision.objects} == {(2, 7)}
    assert ObjectStem.parse(FOLDER.key("notes.txt")) is None


def test_any_cluster_id_is_one_plain_folder():
    assert [*map(cluster_folder, ["prod-1.eu", "..", "a/b *"])] == ["prod-1.eu", "_.", "a_b__"]
