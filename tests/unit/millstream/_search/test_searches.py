"""The blocking search and the asyncio search, on a real broker."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
from datetime import timedelta

import pytest

from millstream import (
    Admin,
    ClientClosedError,
    InvalidRequestError,
    NewTopic,
    Producer,
    QuerySyntaxError,
    SearchCount,
    ThrottledError,
    UnknownTopicError,
    UnsupportedError,
    async_search,
    async_search_counts,
    search,
    search_counts,
)
from millstream.testing import Cluster
from tests.fakes.broker import FakeCluster

pytestmark = pytest.mark.slow

START_MS = 1_700_000_000_000
LINES = 30
TAIL = """
import sys, millstream
try:
    for hit in millstream.search("logs.shop", limit=1, follow=True, bootstrap_servers=sys.argv[1]):
        print("ready", flush=True)
except KeyboardInterrupt:
    sys.exit(130)
"""


@pytest.fixture(scope="module")
def at():
    """The settings for a broker that runs one search at a time. A leaked call blocks the next."""
    with Cluster(config={"search.max.concurrent": 1, "num.partitions": 2}) as cluster:
        settings = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**settings) as admin:
            admin.create_topics([NewTopic("logs.shop", 2, 1, {"retention.ms": "-1"})])
        with Producer(**settings) as producer:
            for n in range(LINES):
                line = {"level": "info" if n % 3 else "error", "message": f"order {n}", "n": n}
                producer.send(
                    "logs.shop",
                    json.dumps(line).encode(),
                    key=b"k",
                    headers=[("service.name", b"shop"), ("none", None)],
                    partition=n % 2,
                    timestamp_ms=START_MS + n * 1000,
                )
        yield settings


def numbers(hits):
    return [hit.json()["n"] for hit in hits]


def test_the_core_fields_of_a_hit_come_from_the_broker(at):
    with Admin(**at) as admin, Producer(**at) as producer:
        admin.create_topics([NewTopic("numbered", 1, 1)])
        producer.send("numbered", b'{"severity_number": 17}')
    (interpreted,), (bare,) = search("numbered", **at), search("numbered", interpret=False, **at)
    assert interpreted.core_fields().level == "ERROR"
    with pytest.raises(InvalidRequestError, match="without interpret=False"):
        bare.core_fields()


def test_hits_are_sorted_by_time_and_have_the_fields_of_a_record(at):
    found = search("logs.*", "ORDER level=error", until=START_MS + 9000, highlight=True, **at)
    hits = list(found)
    assert numbers(hits) == [0, 3, 6]
    assert hits[1][:5] == ("logs.shop", 1, 1, START_MS + 3000, b"k")
    assert hits[1].headers == (("service.name", b"shop"), ("none", None))
    assert "order" in hits[1].matches
    assert (found.progress.partitions_done, found.progress.until_ms) == (2, START_MS + 9000)
    with pytest.raises(ClientClosedError, match="only once"):
        list(found)


def test_a_limit_and_a_cursor_page_through_the_hits(at):
    cursor, seen = None, []
    for _ in range(3):
        found = search("logs.shop", newest_first=True, limit=12, cursor=cursor, **at)
        seen += numbers(found)
        cursor = found.cursor
    assert seen == list(reversed(range(LINES)))
    assert not found.progress.limit_reached


@pytest.mark.parametrize("taken", [1, LINES - 1, LINES])
def test_the_cursor_of_an_abandoned_loop_skips_no_hit(at, taken):
    with search("logs.shop", **at) as found:
        seen = numbers(hit for _, hit in zip(range(taken), found, strict=False))
    rest = numbers(search("logs.shop", cursor=found.cursor, **at))
    assert {*seen, *rest} == set(range(LINES))
    assert bool(rest) == (taken < LINES)


def test_pages_without_hits_report_progress(at):
    pages = list(search("logs.shop", "absent", **at).pages())
    assert not any(page.hits for page in pages)
    assert [pages[0].progress.partitions_done, pages[-1].progress.partitions_done] == [0, 2]


def test_counts_by_field_and_time(at):
    progress = []
    counts = search_counts(
        "logs.*",
        by="level",
        every=timedelta(seconds=15),
        origin=START_MS,
        on_progress=progress.append,
        **at,
    )
    assert counts == [
        SearchCount((level,), START_MS + bucket_ms, count)
        for bucket_ms in (0, 15_000)
        for level, count in (("INFO", 10), ("ERROR", 5))
    ]
    assert progress[-1].partitions_done == 2


def test_arrow_batches_have_one_schema_even_without_hits(at):
    pytest.importorskip("pyarrow")
    table = search("logs.shop", **at).arrow_batches().read_all()
    empty = search("logs.shop", "absent", **at).arrow_batches().read_all()
    assert (table.num_rows, empty.num_rows, empty.schema) == (LINES, 0, table.schema)
    row = table.select(["level", "message", "service", "pid", "line"]).to_pylist()[3]
    line = '{"level": "error", "message": "order 3", "n": 3}'
    assert list(row.values()) == ["ERROR", "order 3", "shop", None, line]
    with pytest.raises(UnknownTopicError):
        search("absent", **at).arrow_batches().read_all()


def test_a_syntax_error_has_its_position(at):
    with pytest.raises(QuerySyntaxError, match="column 7") as raised:
        list(search("logs.shop", 'order "open', **at))
    assert raised.value.position == 6


def test_leaving_the_loop_of_a_tail_cancels_its_call(at):
    tail = search("logs.shop", follow=True, **at)
    for _ in tail:
        break
    assert numbers(search("logs.shop", limit=1, **at)) == [0]


def test_a_throttled_search_warns_and_finally_fails(at, caplog):
    with search("logs.shop", follow=True, **at) as tail:
        for _ in tail:
            with pytest.raises(ThrottledError, match=r"search\.max\.concurrent"):
                list(search("logs.shop", follow=True, default_api_timeout_ms=3000, retries=1, **at))
            break
    assert "no broker can serve the search" in caplog.text


def test_another_thread_can_close_a_tail(at):
    tail = search("logs.shop", limit=0, follow=True, **at)
    closer = threading.Timer(0.1, tail.close)
    for page in tail.pages():
        if page.progress.following and not closer.ident:
            closer.start()
    closer.join()


def test_ctrl_c_stops_a_tail(at):
    command = [sys.executable, "-c", TAIL, at["bootstrap_servers"]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as program:
        assert program.stdout.readline() == b"ready\n"
        program.send_signal(signal.SIGINT)
        assert (program.communicate()[1], program.returncode) == (b"", 130)


def test_a_broker_without_the_rpc_is_explained():
    with FakeCluster(2) as old, pytest.raises(UnsupportedError, match="does not know this call"):
        list(search("logs", bootstrap_servers=old.bootstrap))


async def test_asyncio_returns_the_same_hits_and_counts(at):
    async with async_search("logs.*", "level=error", limit=2, **at) as found:
        assert numbers([hit async for hit in found]) == [0, 3]
    rest = async_search("logs.*", "level=error", limit=1, cursor=found.cursor, **at)
    assert numbers([hit async for page in rest.pages() for hit in page.hits]) == [6]
    assert await async_search_counts("logs.*", **at) == [SearchCount((), None, LINES)]


async def test_asyncio_yields_arrow_batches(at):
    pytest.importorskip("pyarrow")
    batches = async_search("logs.*", **at).arrow_batches()
    assert sum([batch.num_rows async for batch in batches]) == LINES


@pytest.mark.parametrize("how", ["break", "cancel", "close"])
async def test_stopping_an_asyncio_tail_cancels_its_call(at, how):
    tail, began = async_search("logs.shop", limit=1, follow=True, **at), asyncio.Event()

    async def read():
        async for _ in tail:
            began.set()
            if how == "break":
                break

    reading = asyncio.create_task(read())
    await began.wait()
    if how == "cancel":
        reading.cancel()
    elif how == "close":
        await tail.close()
    await asyncio.wait([reading])
    assert reading.cancelled() if how == "cancel" else reading.exception() is None
    assert await async_search_counts("logs.shop", **at)
