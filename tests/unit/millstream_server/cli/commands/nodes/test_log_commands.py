"""Reading segment files offline shows their records and finds corruption."""

import json
from pathlib import Path

import pytest

from millstream.record import build_batch, encode_records
from millstream.record.batch import broker_head, frame, parse_header
from millstream_server.cli.commands.nodes.segments.inspection import inspect_segment
from millstream_server.cli.commands.nodes.segments.records import batch_records
from millstream_server.cli.main import main
from millstream_server.storage.batches.settled_batches import emptied
from tests.fakes.transactional_logs import marker, transactional

T0 = 1_700_000_000_000


def stored(base_offset: int, values: list[bytes | None]) -> bytes:
    """A framed batch as a broker stores it."""
    payload = encode_records(
        values, keys=[b"k"] * len(values), timestamp_deltas_ms=list(range(len(values)))
    )
    batch = build_batch(
        payload,
        record_count=len(values),
        base_timestamp_ms=T0,
        max_timestamp_ms=T0 + len(values) - 1,
    )
    return placed(base_offset, batch)


def placed(base_offset: int, batch: bytes) -> bytes:
    """Fill in the broker's fields of a batch, and frame it."""
    head = broker_head(
        parse_header(batch).crc,
        base_offset=base_offset,
        leader_epoch=4,
        append_timestamp_ms=T0 + 100,
        synced_end_offset=base_offset,
    )
    return frame(head + batch[len(head) :])


def segment() -> bytes:
    return stored(0, [b"a", None]) + stored(2, [b"c"]) + stored(3, [b"d", b"\xff"])


def problems(data: bytes, **options: bool) -> list[str]:
    return [
        batch.problem
        for batch in inspect_segment(memoryview(data), decode=True, **options)
        if batch.problem
    ]


def test_an_undamaged_segment_has_no_problems():
    batches = list(inspect_segment(memoryview(segment()), decode=True, first_offset=0))
    assert [batch.problem for batch in batches] == ["", "", ""]
    assert [batch.header.base_offset for batch in batches if batch.header] == [0, 2, 3]
    assert batches[-1].end == len(segment())


def test_an_empty_segment_has_no_problems():
    assert list(inspect_segment(memoryview(b""), decode=True)) == []


def test_records_have_their_offsets_and_times():
    records = [
        record
        for batch in inspect_segment(memoryview(segment()), decode=True)
        for record in batch_records(batch)
    ]
    assert [(each.offset, each.value) for each in records] == [
        (0, b"a"), (1, None), (2, b"c"), (3, b"d"), (4, b"\xff"),
    ]  # fmt: skip
    assert (records[1].timestamp_ms, records[1].key, records[1].leader_epoch) == (T0 + 1, b"k", 4)


def test_every_flipped_bit_of_a_batch_is_found():
    intact = stored(0, [b"hello"])
    for position in range(len(intact)):
        damaged = bytearray(intact)
        damaged[position] ^= 1
        assert problems(bytes(damaged)), f"byte {position}"


def test_every_cut_is_found():
    intact = stored(0, [b"a"]) + stored(1, [b"b"])
    first = len(stored(0, [b"a"]))
    for length in range(1, len(intact)):
        assert bool(problems(intact[:length])) == (length != first)


def test_damage_in_one_batch_does_not_hide_the_next():
    data = bytearray(segment())
    data[len(stored(0, [b"a", None])) - 1] ^= 0xFF
    assert problems(bytes(data)) == ["crc does not match"]


def test_offsets_that_go_back_or_are_missing_are_found():
    assert problems(stored(5, [b"a"]) + stored(5, [b"b"])) == ["offset 5 comes after offset 5"]
    gap = stored(0, [b"a"]) + stored(7, [b"b"])
    assert problems(gap) == ["offsets 1 to 6 are missing"]
    assert problems(gap, gaps_allowed=True) == []


def test_the_name_of_the_file_is_checked(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    path = tmp_path / "00000000000000000007.log"
    path.write_bytes(segment())
    assert main(["log", "verify", str(path)]) == 1
    assert "offset 0 comes after offset 6" in capsys.readouterr().err


def test_verify_reports_undamaged_files(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    (tmp_path / "00000000000000000000.log").write_bytes(segment())
    (tmp_path / "00000000000000000005.log").write_bytes(b"")
    assert main(["log", "verify", str(tmp_path), "--format", "json"]) == 0
    first, second = json.loads(capsys.readouterr().out)
    assert (first["batches"], first["records"], first["nextOffset"]) == (3, 5, 5)
    assert (second["batches"], second["problemCount"]) == (0, 0)


def test_verify_reports_where_the_damage_is(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    path = tmp_path / "00000000000000000000.log"
    path.write_bytes(segment()[:-3])
    assert main(["log", "verify", str(path)]) == 1
    captured = capsys.readouterr()
    position = len(segment()) - len(stored(3, [b"d", b"\xff"]))
    assert f"at byte {position}: batch is truncated" in captured.err
    assert "1 of 1 files are corrupt" in captured.err


def test_dump_shows_batches_and_records(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    path = tmp_path / "0.log"
    path.write_bytes(segment())
    assert main(["log", "dump", str(path), "--format", "jsonl"]) == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [line["recordCount"] for line in lines] == [2, 1, 2]
    assert main(["log", "dump", str(path), "--records", "--format", "jsonl", "-n", "2"]) == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [(line["offset"], line["value"]) for line in lines] == [(0, "a"), (1, None)]


def test_a_missing_file_is_one_sentence(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    assert main(["log", "dump", str(tmp_path / "none")]) == 1
    assert capsys.readouterr().err == f"millstream: there is no file {tmp_path / 'none'}\n"
    assert main(["log", "verify", str(tmp_path)]) == 1
    assert "contains no segment files" in capsys.readouterr().err


def test_other_log_files_in_a_folder_are_not_segments(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    for name in ("node.log", "2026-12-01.log", "20261201.log"):
        (tmp_path / name).write_text("the node has started\n")
    assert main(["log", "verify", str(tmp_path)]) == 1
    assert "contains no segment files" in capsys.readouterr().err
    names = [f"{0:020d}-{5:020d}-1.log", f"{5:020d}.log"]
    (tmp_path / names[0]).write_bytes(segment())
    (tmp_path / names[1]).write_bytes(stored(5, [b"f"]))
    assert main(["log", "verify", str(tmp_path), "--format", "json"]) == 0
    assert [Path(row["file"]).name for row in json.loads(capsys.readouterr().out)] == names


def test_a_named_file_needs_the_name_or_the_content_of_a_segment(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    (tmp_path / "saved.log").write_bytes(segment())
    assert main(["log", "verify", str(tmp_path / "saved.log")]) == 0
    for name, message in (("node.log", "is not a segment file"), (f"{0:020d}.log", "at byte 0")):
        (tmp_path / name).write_text("the node has started\n")
        assert main(["log", "verify", str(tmp_path / name)]) == 1
        assert message in capsys.readouterr().err


def test_the_name_of_a_compacted_segment_is_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    (tmp_path / f"{2:020d}-{5:020d}-1.log").write_bytes(segment())
    assert main(["log", "verify", str(tmp_path)]) == 1
    assert "offset 0 comes after offset 1" in capsys.readouterr().err


def test_dump_and_verify_understand_transactions(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    record = [(b"key", b"value")]
    batches = [
        emptied(transactional(record, 7).header),
        marker(7, 1, committed=False).data,
        transactional(record, 7, 1, kafka=True).data,
        marker(7, 2, committed=True).data,
    ]
    path = tmp_path / "00000000000000000000.log"
    path.write_bytes(b"".join(placed(offset, one) for offset, one in enumerate(batches)))
    assert main(["log", "dump", str(path), "--format", "jsonl"]) == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    found = [(line["transaction"], line["transactionNumber"]) for line in lines]
    assert found == [("", None), ("abort", 1), ("records", None), ("commit", 2)]
    assert main(["log", "dump", str(path), "--records", "-f", "%o %v"]) == 0
    assert capsys.readouterr() == ("2 value", "")
    assert main(["log", "verify", str(path)]) == 0
