"""Random searches give the same results on new files, on files of 0.5.0 and on unsealed lines, and
agree with the oracle. The node has its default sizes of row groups and pages.

``SEARCHED_FILES=folder`` adds the lines of its ``*.log`` files to the corpus ``fleet``.
"""

import os
import re
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from millstream import (
    Admin,
    NewTopic,
    Producer,
    search,
    search_counts,
    search_fields,
    search_patterns,
)
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.local_cluster import ReservedPorts
from millstream_server.search.terms.values import quoted_value
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.released import python, unpack_release
from tests.fakes import search_reference as oracle
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.odd_lines import odd_lines
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until
from tools.benchmarks.search.fleet.corpus import FleetCorpus

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

FORMS = ("unsealed", "old", "new")
GAP_MS = 50
FILE_LINES = 500


def fleet_records(random):
    entries = FleetCorpus(5, range(NOW_MS * 10**6, (NOW_MS + 1_000_000) * 10**6))
    lines = [(text.encode(), [("app", pod.service.encode())]) for _, pod, text in entries]
    if folder := os.environ.get("SEARCHED_FILES"):
        for path in sorted(Path(folder).glob("*.log")):
            lines += [(line, []) for line in path.read_bytes().splitlines()[:FILE_LINES]]
    for _ in range(10):
        odd = odd_lines(random, 1)
        lines.insert(random.randrange(len(lines)), (odd.values[0], odd.headers[0]))
    return [(offset, 0, None, *line) for offset, line in enumerate(lines)]


def among_fillers(random, records):
    """Spread records over many pages, so that most pages lack most words."""
    filler = (0, 0, None, b"nothing happened " * 60, [])
    spread = []
    for record in records:
        spread += [record, *[filler] * random.choice((0,) * 15 + (200,))]
    return spread


class Store:
    def __init__(self, address):
        random = Random(1)
        self.at = {"bootstrap_servers": address}
        corpora = {
            "words": among_fillers(random, oracle.random_records(random, range(400))),
            "mentions": oracle.records_with_mentions(random, range(2000)),
            "fleet": fleet_records(random),
        }
        self.records = {
            name: [
                (offset, NOW_MS + GAP_MS * offset + random.randrange(2000), *record[2:])
                for offset, record in enumerate(records)
            ]
            for name, records in corpora.items()
        }

    def write(self, form):
        topics = {f"logs.{name}.{form}": records for name, records in self.records.items()}
        with Admin(**self.at) as admin, Producer(**self.at) as producer:
            admin.create_topics([NewTopic(topic, 1) for topic in topics])
            unsealed = {"seal.enable": "false", "remote.storage.enable": "false"}
            admin.alter_configs(dict.fromkeys(topics, unsealed))
            for topic, records in topics.items():
                for _, time_ms, key, value, headers in records:
                    producer.send(topic, value, key=key, headers=headers, timestamp_ms=time_ms)
            producer.flush()
            if form != "unsealed":
                admin.alter_configs({topic: {"seal.enable": "true"} for topic in topics})
                wait_until_sealed(self.at["bootstrap_servers"], *topics)
            if form == "old":  # The upgraded node would refresh local files.
                only_archived = {"remote.storage.enable": "true", "local.retention.ms": "0"}
                admin.alter_configs(dict.fromkeys(topics, only_archived))

    def ask(self, function, name, query="", **options):
        return [
            list(function(f"logs.{name}.{form}", query, **options, **self.at)) for form in FORMS
        ]

    def period(self, random, name):
        length_ms = GAP_MS * len(self.records[name])
        since, until = sorted(random.sample(range(-length_ms // 2, length_ms * 3 // 2), 2))
        return {"since": NOW_MS + since, "until": NOW_MS + until}

    def within(self, name, since, until):
        return [record for record in self.records[name] if since <= record[1] < until]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    folder = tmp_path_factory.mktemp("searches")
    released = [*python(unpack_release(folder, "17baa92e")), "-m", "millstream_server.cli"]
    with ReservedPorts() as ports:
        settings = {
            "port": ports.take(),
            "archive.url": tmp_path_factory.mktemp("archive").as_uri(),
            "archive.upload.ms": 100,
            "log.retention.check.interval.ms": 1000,
            **SEAL_AT_ONCE,
        }
        node = EmbeddedNode(folder / "node", program=released, **settings)
        try:
            node.start()
            store = Store(node.address)
            store.write("old")
            wait_until(lambda: not any(folder.glob("node/data/log/*/*.parquet")), "the eviction")
            node.stop()
            node = EmbeddedNode(folder / "node", **settings)
            node.start()
            with Admin(**store.at) as admin:
                wait_until(lambda: admin.describe_quorum().metadata_version == LATEST_VERSION)
            store.write("new")
            store.write("unsealed")
            yield store
        finally:
            node.stop()


@pytest.mark.parametrize(
    ("name", "draw"), [("words", oracle.random_query), ("mentions", oracle.query_about_mentions)]
)
def test_hits_and_counts_are_those_of_the_oracle(store, name, draw):
    for seed in range(60):
        random = Random(seed)
        query, period = draw(random), store.period(random, name)
        matches = filter(query.matches, store.within(name, **period))
        expected = sorted(((record[1], record[0]) for record in matches), reverse=True)
        for hits in store.ask(search, name, query.text, newest_first=True, limit=50, **period):
            assert [(hit.timestamp_ms, hit.offset) for hit in hits] == expected[:50], seed
        for groups in store.ask(search_counts, name, query.text, **period):
            assert sum(group.count for group in groups) == len(expected), seed


def test_any_part_of_a_line_is_found_in_every_form(store):
    for seed in range(100):
        random = Random(seed)
        record = random.choice(store.records["fleet"])
        parts = re.findall(r"\w[\w ./:-]+", (record[3] or b"").decode(errors="replace")) or ["none"]
        part = random.choice(parts)
        part = part[random.randrange(len(part) // 2) :][: random.choice((3, 5, 8, 30))]
        query = quoted_value(random.choice((part, part.upper())))
        unsealed, old, new = store.ask(search_counts, "fleet", query, every=10_000)
        assert old == unsealed == new, query


def test_counts_of_any_field_agree(store):
    fields = search_fields("logs.fleet.unsealed", top=3, **store.at).fields
    fields = [field for field in fields if field.values and field.name != "@topic"]
    for seed in range(60):
        random = Random(seed)
        field = random.choice(fields[: random.choice((20, 100, None))])
        equals = random.choice(field.values).condition
        exists = f"{field.query_name}=*"
        query = random.choice((equals, equals.replace("===", "=", 1), exists, f"NOT {exists}"))
        by = random.choice((field.name, field.name, "level", "@route", "@pattern"))
        options = {"by": by, "stats": "max(@duration_ms)", **store.period(random, "fleet")}
        unsealed, old, new = store.ask(search_counts, "fleet", query, top=20, **options)
        assert old == unsealed == new, (query, options)


@pytest.mark.parametrize("seed", range(6))
def test_fields_and_patterns_agree(store, seed):
    random = Random(seed)
    query = ("", "", "level>=warn")[seed % 3]
    period = store.period(random, "fleet") if seed else {}
    unsealed, old, new = (
        Counter({(each.level, each.template): each.count for each in patterns})
        for patterns in store.ask(search_patterns, "fleet", query, **period)
    )
    assert old == unsealed == new
    lists = store.ask(search_fields, "fleet", query, **period)
    unsealed, old, new = ({each.name: (each.lines, each.types) for each in of} for of in lists)
    assert old == unsealed == new
    listed = [field for field in lists[-1] if field.values and field.name != "@topic"]
    for field in random.sample(listed, min(len(listed), 15)):
        value = random.choice(field.values)
        narrowed = f"{query} {value.condition}"
        groups = search_counts("logs.fleet.unsealed", narrowed, **period, **store.at)
        assert 0 <= sum(group.count for group in groups) - value.count <= value.count_error
