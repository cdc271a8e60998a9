"""The leader masks the pieces of a line in a batch together, and drops them one by one."""

import json

import pytest

from millstream.logging.pieces import split_line, whole_line
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.rewriting.messages import PolicyRule
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch
from tests.unit.millstream_server.policies.test_rewriting import EMAIL, identity, results_of

FIRST, SECOND = ([("split_line", digit * 16)] for digit in (b"1", b"2"))
NOISE = PolicyRule("p", "noise", 0.0)
SESSION = PolicyRule("s", "", 1.0, MaskRule("s", fields=("session",)))


def batch_of(*records):
    return stored_batch([(at, NOW_MS, None, *record) for at, record in enumerate(records)])


def values_of(result):
    return [value for _, _, _, value, _ in records_in(*result.batches)]


def test_a_masked_line_keeps_its_offsets_and_leaves_other_lines_as_they_were_split():
    pieces = [b'{"session": "aaaa aaaa ', b"bbbb bbbb bbbb bbbb ", b'cccc"}']
    others = [(b"green ", SECOND), (b"tea", SECOND), (b"last", [])]
    batch = batch_of(*((piece, FIRST) for piece in pieces), *others)
    result, unchanged = results_of([SESSION], [batch], [batch_of(*others)])
    assert values_of(result) == [b'{"session": "MASKED-s"}', b"green ", b"tea", b"last"]
    assert identity(result.batches[0]) == identity(batch)
    assert [count.line_count for count in result.counts] == [1]
    assert unchanged.batches is None


@pytest.mark.parametrize("rule", [EMAIL, SESSION], ids=["longer", "unchanged"])
def test_shortened_json_stays_valid_when_its_removed_text_is_masked(rule):
    line = json.dumps({"to": "a@b.org " * 500, "level": "error"}).encode()
    pieces = split_line(line, 1_000, "1" * 16)
    [result] = results_of([rule], [batch_of(*((piece, FIRST) for piece in pieces))])
    values = values_of(result) if result.batches else pieces
    assert json.loads(values[0])["level"] == "error"
    masked = line.replace(b"a@b.org", b"MASKED-pii") if rule is EMAIL else line
    assert whole_line(values, ["1" * 16]) == masked


def test_a_line_that_a_mask_makes_longer_needs_no_further_record():
    [result] = results_of([EMAIL], [batch_of((b"a@b.org a@", FIRST), (b"b.org a@b.org", FIRST))])
    assert b"".join(values_of(result)) == b"MASKED-pii MASKED-pii MASKED-pii"


@pytest.mark.parametrize("masks", [[], [EMAIL]])
def test_a_drop_removes_only_the_pieces_that_prove_its_condition(masks):
    pieces = [b"noise ", b"just ", b"noise ", b"no", b"ise ", b"noise"]
    [result] = results_of([NOISE, *masks], [batch_of(*((piece, FIRST) for piece in pieces))])
    assert values_of(result) == [b"just ", b"no", b"ise "]
    assert [count.line_count for count in result.counts] == [3]


def test_a_drop_removes_its_pieces_before_and_after_those_that_a_mask_changes():
    pieces = [b"noise ", b"by ann@", b"b.org ", b"kept ", b"noise"]
    [result] = results_of([NOISE, EMAIL], [batch_of(*((piece, FIRST) for piece in pieces))])
    assert b"".join(values_of(result)) == b"by MASKED-pii kept "
    assert {count.name: count.line_count for count in result.counts} == {"p": 2, "pii": 1}


def test_a_drop_removes_a_piece_that_a_mask_changes_alone():
    batch = batch_of((b"kept ", FIRST), (b"noise a@b.org ", FIRST), (b"too", FIRST))
    [result] = results_of([NOISE, EMAIL], [batch])
    assert values_of(result) == [b"kept ", b"too"]


def test_a_mask_finds_a_secret_that_begins_in_a_piece_that_a_drop_matches():
    headers = [*FIRST, ("user", b"a@b.org")]
    batch = batch_of((b"noise by ann@", headers), (b"b.org is kept", headers))
    [result] = results_of([NOISE, EMAIL], [batch])
    assert b"".join(values_of(result)) == b"noise by MASKED-pii is kept"
    assert {dict(own)["user"] for *_, own in records_in(*result.batches)} == {b"MASKED-pii"}
    assert [count.name for count in result.counts] == ["pii"]


def test_all_pieces_of_a_rejected_line_are_rejected():
    batch = batch_of((b"first", []), (b"\x81\xa7ses", FIRST), (b"sion\xa3\1\2\3", FIRST))
    [result] = results_of([SESSION], [batch])
    assert result.rejected == (1, 2)
