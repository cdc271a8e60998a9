"""Compares a node's results for generated LogQL queries with the reference implementation."""

from functools import cache
from random import Random

import pytest

from millstream import Admin, NewTopic
from millstream.testing import Cluster
from millstream_server.search.logql.syntax.parser import parse
from tests.cluster.loki_queries import get
from tests.logql import reference
from tests.logql.lines import MS, SECOND, START_NS, TIMES_NS, produce_lines, push_lines
from tests.logql.queries import QueryGenerator
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed

pytestmark = pytest.mark.full

SEEDS = range(60)
PARTITIONS = {"logs.a": 2, "logs.b": 1}


@pytest.fixture(scope="module")
def address():
    with Cluster(**{name.replace(".", "_"): one for name, one in SEAL_AT_ONCE.items()}) as cluster:
        yield cluster.bootstrap_servers


@pytest.fixture(scope="module", params=["unsealed", "sealed"])
def lines(request, address):
    random, is_sealed = Random(1), request.param == "sealed"
    configs = {"retention.ms": "-1", "seal.enable": str(is_sealed).lower()}
    with Admin(bootstrap_servers=address) as admin:
        for topic, partitions in PARTITIONS.items():
            admin.create_topics([NewTopic(topic, partitions, configs=configs)])
        written = produce_lines(address, random, "logs.a", 0, ["json"])
        written += produce_lines(address, random, "logs.a", 1, ["logfmt", "text"])
        written += produce_lines(address, random, "logs.b", 0, ["json", "logfmt", "text"])
        written += push_lines(address, random, "b")
        if is_sealed:
            wait_until_sealed(address, *PARTITIONS)
        yield written
        admin.delete_topics(list(PARTITIONS))


def random_time(random, lines):
    return random.choice([random.choice(TIMES_NS), random.choice(lines).time_ns])


def random_range(random, lines):
    if random.random() < 0.3:
        return START_NS - SECOND, START_NS + 7 * SECOND
    start, end = sorted(random_time(random, lines) for _ in range(2))
    return start, max(end, start + 1)


def key_of(labels):
    """The reference has neither the wording of errors nor empty labels."""
    return tuple(sorted(one for one in labels.items() if one[1] and one[0] != "__error_details__"))


def check_samples(reply, kind, lines, query, times_ns):
    """Compare a response with the reference, and return whether it has samples."""
    case, parsed = f"{query} at {times_ns}", parse(query)
    index_of = cache(lambda seconds: times_ns.index(pytest.approx(seconds * SECOND, abs=MS)))
    try:
        expected = {
            (labels, index): value
            for index, time_ns in enumerate(times_ns)
            for labels, value in reference.evaluate(lines, parsed, time_ns).items()
        }
    except reference.PipelineError:
        assert (reply.status, "__error__" in reply.text) == (400, True), case
        return False
    assert reply.status == 200, f"{case}: {reply.text}"
    samples = [
        ((key_of(labels), index_of(time)), float(value))
        for labels, values in reply.result(kind)
        for time, value in (values if kind == "matrix" else [values])
    ]
    assert dict(samples) == pytest.approx(expected, abs=1e-9, rel=1e-9, nan_ok=True), case
    assert len(samples) == len(expected), case
    return bool(expected)


def check_log_query(address, lines, random):
    query, (start, end) = QueryGenerator(random).log_query(), random_range(random, lines)
    limit, direction = random.choice([1, 7, 1000]), random.choice(["forward", "backward"])
    asked = {"query": query, "start": start, "end": end, "limit": limit, "direction": direction}
    selected = [
        (time_ns, text, key_of(labels))
        for time_ns, text, labels in reference.select(lines, parse(query))
        if start <= time_ns < end
    ]
    found = []
    for labels, values in get(address, "query_range", **asked).result("streams"):
        assert values == sorted(values, reverse=direction == "backward"), asked
        found += [(int(time), text, key_of(labels)) for time, text in values]
    expected = selected[:limit] if direction == "forward" else selected[-limit:]
    assert sorted(found) == expected, asked
    return bool(expected)


def check_range_query(address, lines, random):
    generator, (start, end) = QueryGenerator(random), random_range(random, lines)
    step = random.choice([500, 1000, 1001, 2000, 60_000, 3_600_000]) * MS
    query = generator.histogram(step // MS) if random.random() < 0.4 else generator.metric_query()
    reply = get(address, "query_range", query=query, start=start, end=end, step=f"{step // MS}ms")
    return check_samples(
        reply, "matrix", lines, query, range(start - start % step, end + step, step)
    )


def check_instant_query(address, lines, random):
    query, time_ns = QueryGenerator(random).metric_query(), random_time(random, lines)
    reply = get(address, "query", query=query, time=time_ns)
    return check_samples(reply, "vector", lines, query, [time_ns])


def check_series(address, lines, random):
    selector, (start, end) = QueryGenerator(random).selector(), random_range(random, lines)
    times_ms = range(start // MS, (end - 1) // MS + 1)  # Lists cover whole milliseconds.
    in_range = [line._replace(metadata={}) for line in lines if line.time_ns // MS in times_ms]
    expected = {key_of(labels) for *_, labels in reference.select(in_range, parse(selector))}
    asked = {"match[]": selector, "start": start, "end": end}
    assert sorted(map(key_of, get(address, "series", **asked).data)) == sorted(expected), asked
    return bool(expected)


@pytest.mark.parametrize(
    "check", [check_log_query, check_range_query, check_instant_query, check_series]
)
def test_generated_queries_have_the_results_of_the_reference(address, lines, check):
    with_results = sum(check(address, lines, Random(seed)) for seed in SEEDS)
    assert with_results > len(SEEDS) / 4
