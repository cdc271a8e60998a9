"""The field columns suit all lines of a file, and change little from one file to the next."""

import json

import pytest

from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.schemas.decoding.registry import NO_SCHEMAS
from millstream_server.sealing.columns.schema import COLUMNS_MAX
from millstream_server.sealing.parquet.derived import field_columns
from millstream_server.sealing.worker import row_output, sampling
from millstream_server.sealing.worker.column_choice import revised_columns
from tests.fakes.sealed_files import Batches, Disk

pytestmark = pytest.mark.slow


def lines(count=400, **percentages):
    """Return lines, some of which have each field."""
    return [
        json.dumps(
            {name: number % 3 for name, share in percentages.items() if number % 100 < share}
        ).encode()
        for number in range(count)
    ]


def fields_of(columns):
    return {column.field for column in columns}


def stored_fields(disk, source):
    return fields_of(field_columns(disk.open(source)))


@pytest.mark.parametrize("is_merged", [False, True])
def test_the_fields_of_the_last_lines_get_columns_too(is_merged):
    batches = Batches().add(lines(1700, early=100)).add(lines(300, late=100))
    disk = Disk(group_bytes=9000)
    parts = disk.divided(batches, [1])
    source = disk.rewrite(*(map(disk.rewrite, parts) if is_merged else parts))
    assert {"early", "late"} <= stored_fields(disk, source)


def test_a_file_keeps_the_columns_of_the_previous_one_while_its_lines_have_their_fields():
    disk = Disk()
    previous = disk.seal(Batches().add(lines(rare=10, gone=50))).paths.parquet
    batches = Batches().add(lines(rare=3, new=10))
    fields = stored_fields(disk, disk.seal(batches, previous_parquet=previous))
    assert fields & {"rare", "gone", "new"} == {"rare", "new"}
    assert "rare" not in stored_fields(disk, disk.seal(batches, previous_parquet="/deleted"))


def test_a_column_outlasts_a_lull_of_its_field_unless_another_field_needs_its_place():
    established = revised_columns([], RawLines.of(lines(bursty=10)))
    assert revised_columns(established, RawLines.of(lines(bursty=1))) == established
    new = {f"f{number}": 10 for number in range(COLUMNS_MAX)}
    assert "bursty" not in fields_of(
        revised_columns(established, RawLines.of(lines(bursty=1, **new)))
    )


@pytest.mark.parametrize(
    ("percentages", "has_column"), [((10, 1, 1, 10), True), ((0, 0, 6, 6), False)]
)
def test_a_merge_parses_no_rows_for_a_field_that_comes_and_goes(
    monkeypatch, percentages, has_column
):
    batches = Batches()
    for percentage in percentages:
        batches.add(lines(100, bursty=percentage))
    disk = Disk(group_bytes=6000)
    sealed = []
    for part in disk.divided(batches, [1, 2, 3]):
        previous = sealed[-1].paths.parquet if sealed else None
        sealed.append(disk.rewrite(part, previous_parquet=previous))
    monkeypatch.setattr(row_output, "table_for_columns", None)
    assert ("bursty" in stored_fields(disk, disk.rewrite(*sealed))) == has_column


def test_only_a_frequent_field_displaces_an_established_column():
    old = {f"f{number}": 10 for number in range(COLUMNS_MAX)}
    established = revised_columns([], RawLines.of(lines(**old)))
    assert revised_columns(established, RawLines.of(lines(**old, new=15))) == established
    assert "new" in fields_of(revised_columns(established, RawLines.of(lines(**old, new=50))))


@pytest.mark.parametrize(
    ("template", "percentage", "has_column"),
    [
        ("INFO sent Request(epoch=3, text={long})", 20, False),
        ("INFO sent Request(epoch=3, text={long})", 90, True),
        ("INFO sent Request(epoch=3)", 20, True),
        ("epoch=3 text={long}", 20, True),
        ('{{"epoch":3,"message":"sent epoch=3 {long}"}}', 20, True),
    ],
)
def test_a_pair_in_a_long_sentence_needs_most_lines_for_a_column(template, percentage, has_column):
    values = [template.format(long="x" * 200).encode()] * percentage
    values += [b"INFO idle"] * (100 - percentage)
    assert ("epoch" in fields_of(revised_columns([], RawLines.of(values)))) == has_column


def test_a_sample_of_long_lines_is_bounded_and_still_covers_all_sources(monkeypatch):
    monkeypatch.setattr(sampling, "_BYTES_MAX", 20_000)
    disk = Disk()
    batches = Batches().add([b"a" * 1000] * 100).add([b"b" * 1000] * 100)
    sample = sampling.sample_lines(disk.job(*disk.divided(batches, [1])), disk.files, NO_SCHEMAS)
    assert [value[:1] for value in sample.values.to_pylist()] == [b"a"] * 10 + [b"b"] * 10
