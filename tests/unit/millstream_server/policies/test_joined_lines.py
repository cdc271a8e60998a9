"""The leader joins the pieces of a line in a batch, and stores or rejects them together."""

from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.rewriting.messages import PolicyRule
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch
from tests.unit.millstream_server.policies.test_rewriting import EMAIL, identity, results_of

FIRST, SECOND = ([("split_line", digit * 16)] for digit in (b"1", b"2"))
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


def test_a_line_that_a_mask_makes_longer_needs_no_further_record():
    [result] = results_of([EMAIL], [batch_of((b"a@b.org a@", FIRST), (b"b.org a@b.org", FIRST))])
    assert b"".join(values_of(result)) == b"MASKED-pii MASKED-pii MASKED-pii"


def test_a_drop_removes_all_pieces_of_a_line_that_proves_its_condition():
    batch = batch_of((b"just ", FIRST), (b"noise ", FIRST), (b"here", FIRST), (b"last", []))
    [result] = results_of([PolicyRule("p", "noise", 0.0)], [batch])
    assert values_of(result) == [b"last"]


def test_all_pieces_of_a_rejected_line_are_rejected():
    batch = batch_of((b"first", []), (b"\x81\xa7ses", FIRST), (b"sion\xa3\1\2\3", FIRST))
    [result] = results_of([SESSION], [batch])
    assert result.rejected == (1, 2)
