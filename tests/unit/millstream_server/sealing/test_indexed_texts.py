"""The search index of a sealed segment covers every part of a record that a query can match."""

import pytest

from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import SealedLog
from tests.fakes.stored_batches import stored_batch


@pytest.mark.parametrize(
    ("key", "value", "headers", "query"),
    [
        (None, b"zebrafish", [], "zebrafish"),
        (b"zebrafish", b"line", [], "key=zebrafish"),
        (None, b"line", [("zebrafish", b"1")], "zebrafish=*"),
        (None, b"line", [("name", b"zebrafish")], "zebrafish"),
    ],
    ids=["value", "key", "header name", "header value"],
)
async def test_the_index_does_not_rule_out_a_text(key, value, headers, query, tmp_path):
    sealed = SealedLog(tmp_path, [stored_batch([(0, NOW_MS, key, value, headers)])])
    assert len((await sealed.search(query)).hits) == 1
    assert not sealed.needs_refresh
