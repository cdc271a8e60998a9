"""Sealing stores the decoded text of records with schemas, and keeps their original bytes.

The golden files of format 5 have ``golden_batches``, and were sealed before the last two schemas
of ``Shop`` were registered.
"""

from contextlib import closing, nullcontext
from pathlib import Path
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import astuple

from millstream.record.schema_ids import prefix
from millstream_server.schemas.decoding.decoder import Decoder
from millstream_server.schemas.decoding.supply import SchemaSupply
from millstream_server.sealing.broker.supplied_jobs import SuppliedJobs
from millstream_server.sealing.format_changes.schema_changes import CurrentNotes
from millstream_server.sealing.parquet.derived import stored_columns
from millstream_server.sealing.rows import lines
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed import jobs
from millstream_server.storage.sealed.manifest import WITHOUT_SCHEMAS
from tests.fakes.event_batches import KINDS, Shop, without_notes
from tests.fakes.events import order, text_of
from tests.fakes.schema_sources import field, record
from tests.fakes.sealed_files import Batches, Disk, rows_in, unframed

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "golden"


def golden_batches(shop):
    return shop.batches(Random(5), [["order"]] * 4 + [KINDS] * 2 + [["log"]] * 2)


def disk_of(shop, **options):
    return Disk(schema_registry=shop.registry.encoded, **options)


def lines_in(disk, source):
    return [tuple(row.values()) for row in disk.rows(source, ["_key_line", "_line"])]


def stale_groups(disk, source, shop):
    sealed, notes = disk.open(source), CurrentNotes(shop.schemas())
    return [number for number in range(len(sealed.groups)) if not notes.of(sealed, number)]


def fields_in(disk, source):
    return [column.field for column in stored_columns(disk.open(source))]


def adopt(disk, leader, *sources):
    job = disk.job(*sources, has_copy=True)
    for own, content in zip(astuple(job.target)[1:], disk.contents(leader)[1:], strict=True):
        with closing(disk.files.open(own, create=True)) as file:
            file.write(0, [content])
    return disk.run(job)


@pytest.mark.parametrize("seed", range(6))
def test_consumers_get_the_original_bytes_after_every_kind_of_rewrite(seed):
    random, shop = Random(seed), Shop()
    batches = shop.batches(
        random, [random.sample(KINDS, random.choice((1, 3, 9))) for _ in range(9)]
    )
    expected = rows_in(batches)
    disk = disk_of(shop, group_bytes=random.choice((700, 3000)))
    with without_notes():
        parts = [disk.seal(batches[:3], schema_registry=b"")]
    parts.append(disk.seal(batches[3:6], schema_registry=random.choice(shop.states).encoded))
    parts.append(disk.seal(batches[6:]))
    assert rows_in([batch for part in parts for batch in disk.filled(part)]) == expected

    merged = disk.rewrite(*parts)
    assert rows_in(disk.filled(merged)) == expected
    assert not stale_groups(disk, merged, shop)
    assert lines_in(disk, merged) == lines_in(disk, disk.seal(batches))
    assert disk.run(jobs.VerifyJob(merged.paths)).needs_refresh is False
    assert isinstance(adopt(disk, merged, disk.plain(batches)), jobs.Rewritten)
    disk.run(jobs.UnsealJob(merged, "/unsealed"))
    assert rows_in(unframed(disk.files.content("/unsealed"))) == expected

    # A backup erases without any registry.
    erased = ErasedOffsets([ErasedRun(100, 103, 1)])
    rest = disk.rewrite(merged, start_offset=7, erased=erased, schema_registry=b"")
    assert rows_in(disk.filled(rest)) == expected[7:100] + expected[103:]
    whole = lines_in(disk, merged)
    assert lines_in(disk, disk.rewrite(rest)) == whole[7:100] + whole[103:]


def test_other_readers_get_the_text_beside_the_bytes():
    shop = Shop()
    key, value = shop.key("anna"), shop.writers[0](order(7))
    disk = disk_of(shop)
    source = disk.seal(Batches().add([value, b"plain", b"\xff"], [key, None, b"k"]))
    names = ["key", "key_bytes", "value", "value_bytes", "length"]
    table = pq.read_table(pa.BufferReader(disk.contents(source)[1]), columns=names)
    text = text_of(order(7)).decode()
    assert [tuple(row.values()) for row in table.to_pylist()] == [
        ("anna", key, text, value, len(text)),
        (None, None, "plain", None, 5),
        ("k", None, None, b"\xff", 1),
    ]
    assert disk.open(source).format_version == 5


def test_files_without_decoded_text_keep_format_4():
    shop = Shop()
    disk = disk_of(shop)
    logs = shop.batches(Random(1), [["log", "binary"]])
    sealed = disk.seal(logs)
    assert disk.open(sealed).format_version == 4
    assert [group.schemas for group in disk.open(sealed).groups] == [WITHOUT_SCHEMAS]
    early = disk.seal(shop.batches(Random(1), [["order"]]), schema_registry=b"")
    assert disk.open(early).format_version == 4
    assert stale_groups(disk, early, shop) == [0]


def test_a_follower_rejects_a_copy_with_the_same_text_but_other_bytes():
    shop = Shop()
    avro, protobuf = (Batches().add([write(order(1))]) for write in shop.writers[:2])
    disk = disk_of(shop)
    leader = disk.seal(avro)
    assert lines_in(disk, leader) == lines_in(disk, disk.seal(protobuf))
    assert adopt(disk, leader, disk.plain(protobuf)).kind is jobs.FailureKind.BAD_OUTPUT


def test_an_erasure_leaves_neither_the_text_nor_the_bytes():
    shop = Shop()
    values = [shop.writers[0](order(number)) for number in range(100)]
    disk = disk_of(shop)
    source = disk.seal(Batches().add(values, [shop.key(f"key-{n}!") for n in range(100)]))
    erased = disk.rewrite(source, erased=ErasedOffsets([ErasedRun(42, 43, 1)]))
    for sealed, has_it in ((source, True), (erased, False)):
        content = repr(pq.read_table(pa.BufferReader(disk.contents(sealed)[1])).to_pylist())
        assert [content.count(text) for text in ("customer42@", "key-42!")] == [2 * has_it] * 2


def test_a_refresh_gives_old_events_their_columns():
    shop = Shop()
    write = shop.add("AVRO", record("Bill", field("total", "long")))
    disk = disk_of(shop, group_bytes=3000)
    with without_notes():
        old = disk.seal(
            Batches().add([write({"total": n}) for n in range(900)]), schema_registry=b""
        )
    assert "total" not in fields_in(disk, old)
    assert "total" in fields_in(disk, disk.rewrite(old))


def test_row_groups_are_limited_by_their_text():
    shop = Shop()
    write = shop.add(
        "AVRO", record("Wide", *(field(f"{'long' * 20}{n}", "null") for n in range(9)))
    )
    disk = disk_of(shop, group_bytes=100_000)
    source = disk.seal(Batches().add([b"\0" + write.id.to_bytes(4)] * 3000))
    sealed = disk.open(source)
    sizes = [sealed.read_lines(number).values.nbytes for number in range(len(sealed.groups))]
    assert sum(sizes) > 2_000_000
    assert max(sizes) < 250_000


def test_a_decoder_that_raises_makes_one_record_unreadable_and_needs_no_refresh(monkeypatch):
    shop = Shop()
    values = [shop.writers[0](order(number)) for number in range(3)]
    batches, disk, text = Batches().add(values), disk_of(shop), Decoder.text

    def failing(decoder, framed, allowance):
        return 1 / 0 if b"customer1@" in framed.rest else text(decoder, framed, allowance)

    monkeypatch.setattr(Decoder, "text", failing)
    source = disk.seal(batches)
    assert rows_in(disk.filled(source)) == rows_in(batches)
    expected = [text_of(order(0)), values[1], text_of(order(2))]
    assert [line for _, line in lines_in(disk, source)] == expected
    [group] = disk.open(source).groups
    assert lines.unpacked_rows(group.schemas.unreadable, 3).tolist() == [False, True, False]
    assert not stale_groups(disk, source, shop)


@pytest.mark.parametrize("has_notes", [True, False])
@pytest.mark.parametrize("schema_id", [1000, 1255, 1256, 1399])
def test_a_merge_keeps_track_of_very_many_unknown_schemas(schema_id, has_notes):
    shop = Shop()
    values = [prefix(number) + b"\x0e" for number in range(1000, 1400)]
    disk = disk_of(shop, group_bytes=10_000)
    with nullcontext() if has_notes else without_notes():
        source = disk.seal(Batches().add(values))
    source = disk.rewrite(source)
    [group] = disk.open(source).groups
    assert (len(group.schemas.unknown), group.schemas.unlisted_from) == (256, 1256)
    shop.add("AVRO", "int", 1400)
    assert not stale_groups(disk, source, shop)
    shop.add("AVRO", "long", schema_id)
    assert stale_groups(disk, source, shop) == [0]
    refreshed = disk.rewrite(source, schema_registry=shop.registry.encoded)
    assert lines_in(disk, refreshed)[schema_id - 1000] == (None, b"7")
    assert not stale_groups(disk, refreshed, shop)


def test_text_of_another_decoder_is_stale(monkeypatch):
    shop = Shop()
    disk = disk_of(shop)
    with monkeypatch.context() as patch:
        patch.setattr(lines, "DECODER_VERSION", lines.DECODER_VERSION + 1)
        source = disk.seal(shop.batches(Random(1), [["order"]]))
    assert stale_groups(disk, source, shop) == [0]


async def test_a_rewrite_gets_the_registry_and_waits_for_a_schema_that_is_on_its_way():
    shop, disk = Shop(), Disk()
    registries = [shop.states[1]]

    class Worker:
        async def run(self, job):
            return disk.run(job)

    async def catch_up():
        registries.append(shop.registry)

    supplied = SuppliedJobs(Worker(), SchemaSupply(lambda: registries[-1], catch_up))
    job = disk.job(disk.plain(shop.batches(Random(1), [["note"]])))
    assert isinstance(await supplied.run(job), jobs.Rewritten)
    assert not stale_groups(disk, jobs.SealedSource(job.target, 0, 30), shop)


def golden_source(disk, name, next_offset):
    paths = jobs.SealedPaths("/golden.outline", "/golden.parquet", "/golden.search")
    for path in astuple(paths):
        disk.files.open(path, create=True).write(0, [(GOLDEN / name / path[1:]).read_bytes()])
    return jobs.SealedSource(paths, 0, next_offset)


def test_the_golden_files_of_format_5_can_be_read_and_refreshed():
    shop = Shop()
    disk = disk_of(shop, group_bytes=3000)
    source, batches = golden_source(disk, "format-5", 240), golden_batches(shop)
    assert disk.open(source).format_version == 5
    assert rows_in(disk.filled(source)) == rows_in(batches)
    assert lines_in(disk, source)[:120] == [(None, text_of(order(n))) for n in range(120)]
    assert stale_groups(disk, source, shop), "an earlier decoder has written its text"
    assert lines_in(disk, disk.rewrite(source)) == lines_in(disk, disk.seal(batches))


def test_a_golden_manifest_lists_the_schemas_of_its_decoded_keys_and_values():
    shop = Shop()
    disk = disk_of(shop)
    source = golden_source(disk, "used-schemas", 30)
    assert rows_in(disk.filled(source)) == rows_in(shop.batches(Random(5), [["note", "key"]]))
    [group] = disk.open(source).groups
    assert group.schemas.used == ((shop.note.id, False), (shop.key.id, True))
