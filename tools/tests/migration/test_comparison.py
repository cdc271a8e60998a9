"""The comparison of ``make campaign NAME=migration`` detects every kind of difference between two
clusters."""

from dataclasses import replace

import pytest

from tools.migration.comparison import (
    Partition,
    Record,
    Translation,
    record_differences,
    setting_differences,
    translation,
)

ORDERS = Partition("orders", 0)
HEADERS = (("a", b""), ("b", b"1"))


def log(*numbers, offsets=None):
    return [
        Record(offset, b"", b"%d" % number, HEADERS, 1000 + number)
        for number, offset in zip(numbers, offsets or range(len(numbers)), strict=True)
    ]


# Deleted records, compaction and transaction markers leave gaps in the source's offsets.
SOURCE = {ORDERS: log(1, 2, 3, 4, offsets=[10, 11, 15, 16])}
TARGET = {ORDERS: log(1, 2, 3, 4)}


def test_logs_that_differ_only_in_their_offsets_are_equal():
    assert record_differences(SOURCE, TARGET) == []


@pytest.mark.parametrize(
    ("numbers", "difference"),
    [
        ((1, 2, 4), "1 missing, first at source offset 15"),
        ((1, 2, 3), "1 missing, first at source offset 16"),
        ((), "4 missing, first at source offset 10"),
        ((1, 2, 2, 3, 4), "1 too many, first at target offset 1"),
        ((1, 2, 3, 4, 5), "1 too many, first at target offset 4"),
        ((1, 3, 2, 4), "the order differs from source offset 11 on"),
    ],
)
def test_missing_extra_and_reordered_records_are_detected(numbers, difference):
    assert record_differences(SOURCE, {ORDERS: log(*numbers)}) == [f"orders:0: {difference}"]


@pytest.mark.parametrize(
    ("part", "value"),
    [
        ("key", None),
        ("value", b"other"),
        ("value", None),
        ("headers", HEADERS[::-1]),
        ("headers", (("a", None), ("b", b"1"))),
        ("timestamp", 1004),
    ],
)
def test_a_change_in_any_part_of_a_record_is_detected(part, value):
    changed = log(1, 2, 3, 4)
    changed[2] = replace(changed[2], **{part: value})
    assert record_differences(SOURCE, {ORDERS: changed}) == [
        f"orders:0: the record at source offset 15 differs in {part}"
    ]


def test_a_record_in_another_partition_is_detected():
    other = Partition("orders", 1)
    found = record_differences({ORDERS: log(1), other: []}, {ORDERS: [], other: log(1)})
    assert [one.split(",")[0] for one in found] == ["orders:0: 1 missing", "orders:1: 1 too many"]


def test_an_empty_partition_must_exist_in_both_clusters():
    assert record_differences({ORDERS: []}, {}) == ["orders:0 is missing in the target"]
    assert record_differences({}, {ORDERS: []}) == ["orders:0 exists only in the target"]


def test_missing_changed_and_extra_settings_are_detected():
    source = {"orders": {"changed": "1", "missing": "2", "same": "3"}}
    target = {"orders": {"changed": "4", "extra": "5", "same": "3"}}
    assert setting_differences(source, target, ()) == [
        "orders: changed is 4 in the target, but should be 1",
        "orders: extra is 5 in the target, but should be unset",
        "orders: missing is unset in the target, but should be 2",
    ]


def test_a_setting_that_is_left_out_must_be_absent_in_the_target():
    source = {"orders": {"flush.mode": "fsync"}}
    assert setting_differences(source, {"orders": {}}, ["flush.mode"]) == []
    assert setting_differences(source, source, ["flush.mode"]) == [
        "orders: flush.mode is fsync in the target, but should be unset"
    ]


@pytest.mark.parametrize(
    ("committed", "translated", "read_again"),
    [(15, 2, 0), (13, 2, 0), (18, 4, 0), (3, 0, 0), (16, 1, 2), (17, 0, 4)],
)
def test_a_translated_offset_counts_the_records_that_are_read_again(
    committed, translated, read_again
):
    result = translation(SOURCE, TARGET, {ORDERS: committed}, {ORDERS: translated})
    assert result == Translation(read_again=read_again)


@pytest.mark.parametrize(
    ("committed", "translated", "difference"),
    [
        ({ORDERS: 15}, 3, "offset 3 skips 1 records"),
        ({}, 2, "offset 2 skips 2 records"),
        ({ORDERS: 17}, 17, "offset 17 is beyond the end, 4"),
    ],
)
def test_an_offset_that_skips_records_is_detected(committed, translated, difference):
    result = translation(SOURCE, TARGET, committed, {ORDERS: translated})
    assert result.differences == [f"orders:0: {difference}"]


def test_a_partition_without_a_translated_offset_is_read_from_the_start():
    assert translation(SOURCE, TARGET, {ORDERS: 16}, {}) == Translation(3, untranslated=1)
