"""A broker applies a topic's policies to a long line as a whole, and splits it afterwards."""

import asyncio
import json
import time
from itertools import count
from random import Random

import pytest

from millstream import Admin, NewTopic, Policy, search
from millstream.logging import pieces, split_ids
from millstream.testing import Cluster
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.entries import cut_lines
from millstream_server.policies.broker import feature
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.uploads import post
from tests.fakes.split_lines import whole_lines

RECORD_BYTES_MAX = 2_000
NOW_NS = time.time_ns()
PADDING = "green tea " * 500
EMAIL = "ann@shop.example"
SITE_NUMBERS = count()


class Site:
    """A topic with a small limit, and a sender of one protocol."""

    def __init__(self, address, admin, name, protocol):
        self.address = address
        self.admin = admin
        self.name = name
        self.topic = f"logs.{name}"
        self._protocol = protocol
        configs = {"max.message.bytes": str(RECORD_BYTES_MAX)}
        admin.create_topics([NewTopic(self.topic, 1, configs=configs)])

    def create_policy(self, **definition):
        self.admin.create_policy(Policy(self.name, self.topic, **definition))

    def send(self, *lines, service="cart"):
        """Return the HTTP status, with 200 for any success, and the response."""
        if self._protocol == "lines":
            query = f"topic={self.topic}&service={service}"
            return post(self.address, query, "\n".join(lines).encode())
        return self.push({"service": service}, [(NOW_NS, line) for line in lines])

    def push(self, labels, entries):
        status, text = push(self.address, as_json((labels, entries)), {"X-Scope-OrgID": self.name})
        return 200 if status == 204 else status, text

    def counts(self):
        info = self.admin.describe_policy(self.name)
        return info.affected_lines, info.affected_bytes

    def hits(self):
        hits = search(self.topic, "", bootstrap_servers=self.address)
        return sorted(hits, key=lambda hit: hit.offset)

    def lines(self):
        """Return the stored lines, with their pieces joined."""
        return whole_lines(self.hits())


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running, Admin(bootstrap_servers=running.bootstrap_servers) as admin:
        yield running.bootstrap_servers, admin


@pytest.fixture(params=["lines", "loki"])
def site(cluster, request):
    address, admin = cluster
    name = f"site{next(SITE_NUMBERS)}"
    return Site(address, admin, name, request.param)


def only(protocol):
    return pytest.mark.parametrize("site", [protocol], indirect=True)


def test_a_value_that_exceeds_a_record_is_masked_whole(site):
    site.create_policy(mask_fields="session")
    line = json.dumps({"before": PADDING, "session": "secret " * 900, "after": PADDING})
    assert site.send("first", line, "last")[0] == 200
    masked = line.replace("secret " * 900, f"MASKED-{site.name}")
    assert site.lines() == ["first", masked, "last"]
    assert site.counts() == (1, len(line))


def test_a_condition_on_the_whole_line_masks_all_pieces_and_their_envelope(site):
    site.create_policy(mask="email", where="order.state=paid")
    line = json.dumps({"order": {"state": "paid"}, "note": PADDING, "user": EMAIL})
    assert site.send(line, service=EMAIL)[0] == 200
    assert site.lines() == [line.replace(EMAIL, f"MASKED-{site.name}")]
    assert not any(EMAIL in repr((hit.key, hit.headers)) for hit in site.hits())


def test_a_line_that_masks_make_longer_still_fits_into_its_pieces(site):
    site.create_policy(mask_regexes="tea")
    assert site.send(PADDING)[0] == 200
    assert site.lines() == [PADDING.replace("tea", f"MASKED-{site.name}")]
    assert max(len(hit.value) for hit in site.hits()) < RECORD_BYTES_MAX


def test_a_dropped_line_leaves_no_piece(site):
    site.create_policy(drop=True, where="level=debug")
    debug, error = (json.dumps({"note": PADDING, "level": level}) for level in ("debug", "error"))
    assert site.send(debug)[0] == 200
    assert site.send("first", debug, error, debug)[0] == 200
    assert site.lines() == ["first", error]
    assert site.counts() == (3, 3 * len(debug))


@only("lines")
def test_the_response_counts_short_and_long_dropped_lines(site):
    site.create_policy(drop=True, where="noise")
    response = site.send("noise", "signal", f"{PADDING}noise")[1]
    assert (response["stored"], response["dropped"]) == (3, 2)
    assert site.send("signal")[1] == {"stored": 1, "rejected": 0}


def test_the_pieces_of_a_kept_line_do_not_meet_a_negated_condition(site):
    site.create_policy(drop=True, where="NOT state=paid")
    line = json.dumps({"note": PADDING, "state": "paid"})
    assert site.send(line, "noise")[0] == 200
    assert site.lines() == [line]


def test_a_sample_keeps_a_long_line_together_with_its_trace(site):
    site.create_policy(sample=0.5, where="service=cart")
    traces = [{"trace_id": f"{number:032x}"} for number in range(1, 21)]
    lines = [
        json.dumps({**trace, "note": PADDING[:size]}) for trace in traces for size in (9, 2500)
    ]
    assert site.send(*lines)[0] == 200
    kept = [json.loads(line)["trace_id"] for line in site.lines()]
    assert 0 < len(kept) < len(lines)
    assert kept[::2] == kept[1::2]


@pytest.mark.parametrize("has_policy", [False, True])
def test_a_broker_shortens_long_json_without_blocking_its_event_loop(site, has_policy, monkeypatch):
    shortened_json = pieces.shortened_json
    loops = []

    def watched(*arguments):
        loops.append(asyncio._get_running_loop())
        return shortened_json(*arguments)

    monkeypatch.setattr(pieces, "shortened_json", watched)
    if has_policy:
        site.create_policy(mask_fields="session")
    long_line = json.dumps({"body": "x y " * 30_000, "order": 7})
    lines = ["first", long_line, "between", long_line]
    assert site.send(*lines)[0] == 200
    assert site.lines() == lines
    assert set(loops) == {None}


def test_a_sample_keeps_its_share_of_identical_lines_whole(site, monkeypatch):
    chance = Random(1)
    monkeypatch.setattr(split_ids, "token_hex", lambda size: chance.randbytes(size).hex())
    site.create_policy(sample=0.5, where="service=cart")
    line = PADDING[:2_500]
    assert site.send(*[line] * 80)[0] == 200
    lines = site.lines()
    assert set(lines) == {line}
    assert 30 < len(lines) < 50


def test_the_sender_must_retry_if_the_policies_cannot_be_applied(site, monkeypatch):
    async def fail(*_):
        raise ServiceError(Reason.INTERNAL, "the worker has exited")

    site.create_policy(mask="email")
    monkeypatch.setattr(feature, "rewritten_records", fail)
    assert site.send(PADDING + EMAIL)[0] == 503
    assert site.lines() == []


def test_a_line_that_is_too_long_for_the_policies_is_rejected_alone(site, monkeypatch):
    site.create_policy(mask="email")
    monkeypatch.setattr(feature, "_LINE_BYTES_MAX", 4_000)
    _, response = site.send(PADDING + EMAIL, "short")
    assert "policies can be applied to at most 4000" in str(response)
    assert site.lines() == ["short"]


@only("loki")
def test_metadata_is_masked_before_it_becomes_a_line(site):
    site.create_policy(mask_fields="session", mask="email")
    metadata = {"session": "secret " * 900, "note": PADDING + EMAIL}
    assert site.push({"app": "cart"}, [(NOW_NS, "paid", metadata)])[0] == 200
    assert site.lines() == [f"paidnote={PADDING}MASKED-{site.name}"]
    headers = dict(site.hits()[0].headers)
    assert (headers["app"], headers["session"]) == (b"cart", f"MASKED-{site.name}".encode())


@only("lines")
def test_a_line_of_several_megabytes_is_masked_whole(site):
    site.admin.alter_configs({site.topic: {"max.message.bytes": str(2**20)}})
    site.create_policy(mask_fields="session")
    line = json.dumps({"session": "secret " * 400_000, "state": "paid"})
    assert site.send(line, "last")[0] == 200
    assert site.lines() == [json.dumps({"session": f"MASKED-{site.name}", "state": "paid"}), "last"]


@only("lines")
def test_a_line_of_a_container_is_dropped_whole_between_those_of_another_stream(site, monkeypatch):
    monkeypatch.setattr(cut_lines, "_HELD_BYTES_MAX", 30_000)
    site.create_policy(drop=True, where="noise")
    start = "2026-01-06T00:00:00Z"
    rows = [f"{start} stdout P {PADDING}", f"{start} stderr F tick"] * 60
    assert site.send(*rows, f"{start} stdout F noise")[0] == 200
    assert site.lines() == ["tick"] * 60


def test_a_mask_spares_a_long_line_that_does_not_meet_its_condition(site):
    site.create_policy(mask="email", where="state=paid")
    line = json.dumps({"state": "open", "note": PADDING, "user": EMAIL})
    assert site.send(line)[0] == 200
    assert site.lines() == [line]


@only("loki")
def test_a_sender_cannot_mark_a_line_as_checked_beside_one_that_is(site):
    site.create_policy(drop=True, where="noise")
    marked = NOW_NS, "noise", {"split_line": "0000456789abcdef"}
    assert site.push({"app": "cart"}, [marked, (NOW_NS, PADDING), marked])[0] == 200
    assert site.lines() == [PADDING]


@only("lines")
def test_a_preview_does_not_count_the_pieces_of_an_error(site):
    site.create_policy(mask="email")
    error = json.dumps({"level": "error", "note": PADDING})
    assert site.send(error, *['{"level": "info"}'] * 100)[0] == 200
    draft = Policy("draft", site.topic, drop=True, where="NOT level>=warning")
    assert site.admin.test_policy(draft).affected_lines == 100


def test_a_long_line_is_sampled_once_whichever_broker_receives_it():
    lines = [
        json.dumps({"trace_id": f"{number:032x}", "note": PADDING[:size]})
        for number in range(1, 21)
        for size in (9, 2500)
    ]
    with Cluster(2) as running, Admin(bootstrap_servers=running.bootstrap_servers) as admin:
        site = Site(running.bootstrap_servers, admin, "forwarded", "lines")
        site.create_policy(sample=0.5)
        first, second = running.bootstrap_servers.split(",")
        for address in (first, second):
            assert post(address, f"topic={site.topic}", "\n".join(lines).encode())[0] == 200
        kept = [json.loads(line)["trace_id"] for line in site.lines()]
    assert set(map(kept.count, kept)) == {4}
