"""An erasure finds every dead-letter topic that may have its text."""

import pytest

from millstream.record.dead_letters import FailedRecord
from millstream.record.queue_headers import HIDDEN_TOPIC
from millstream.v1.queue_service_pb2 import DeadLetterBacklog, ListQueuesResponse, Queue
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.erasure.planning.dead_letters import (
    dead_letter_query,
    find_dead_letter_topics,
)
from millstream_server.erasure.planning.selection import TargetTopic
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.runtime.rpc.access import Operation
from millstream_server.search.language.erasure_query import ErasureQuery

KNOWN = {"jobs", "mails", "mails.failed", "parked", "retries"}


class Denying:
    """Permits all operations except the given ones."""

    def __init__(self, *operations):
        self._denied = operations

    def permits(self, kind, name, operation):
        return operation not in self._denied


def queue(*former, **routes):
    used = KNOWN & {*former, *routes.values()}
    backlogs = [DeadLetterBacklog(topic=name) for name in used]
    return Queue(dead_letter_topics=routes, dead_letter_backlogs=backlogs)


def find(*queues, selected=("jobs",), denied=(), problems=(), sources=None):
    listing = ListQueuesResponse(queues=queues, problems=problems)
    configs = {name: {"dead.letter.sources": text} for name, text in (sources or {}).items()}
    return find_dead_letter_topics(set(selected), KNOWN, listing, configs, Denying(*denied))


ROUTES = {
    "two queues": ([queue(jobs="parked"), queue(jobs="retries")], ["parked", "retries"]),
    "a chain": ([queue(retries="parked"), queue(jobs="retries")], ["parked", "retries"]),
    "a cycle": ([queue(jobs="retries"), queue(retries="jobs")], ["retries"]),
    "a chain through a forgotten topic": ([queue(jobs="gone"), queue(gone="parked")], ["parked"]),
    "a former topic": ([queue("parked", jobs="")], ["parked"]),
    "another topic's queue": ([queue(mails="parked")], []),
    "another topic's default": ([queue(jobs="parked", mails="mails.failed")], ["parked"]),
}


@pytest.mark.parametrize("routes", ROUTES)
def test_dead_letters_are_followed_through_all_queues(routes):
    queues, names = ROUTES[routes]
    assert find(*queues).names == names


def test_the_dead_letters_of_groups_are_followed_through_the_setting_of_their_topic():
    assert find(sources={"parked": "mails, jobs", "retries": "mails"}).names == ["parked"]
    assert find(queue(retries="parked"), sources={"retries": "jobs"}).names == ["parked", "retries"]
    assert find(sources={"mails": "jobs"}).names == ["mails", "mails.failed"]


def test_the_other_sources_of_a_shared_topic_are_known():
    queues = queue(jobs="parked"), queue(mails="parked")
    assert find(*queues).others == {"parked": ["mails"]}
    assert find(*queues, selected=["jobs", "mails"]).others["parked"] == []


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("ann OR bob", ["jobs:0@5", "jobs:1@5", "jobs:1@12"]),
        ("ann OR bob\\", ["jobs:0@5", "jobs:1@5", "jobs:1@12"]),
        ("@record=jobs:1@5", ["jobs:1@5"]),
        ("@offset=5", ["jobs:0@5", "jobs:1@5"]),
        ("@offset>5 ann", ["jobs:1@12"]),
        ("@partition=0", ["jobs:0@5"]),
        ("@offset=5 bob", []),
    ],
)
def test_a_dead_letter_matches_by_the_topic_and_the_position_of_its_original(query, expected):
    narrowed = dead_letter_query(query, [TargetTopic("jobs", b"id", range(2))], ["mails"])
    erases = ErasureQuery(narrowed, anywhere=False).erases
    erased = []
    for topic, partition, offset in (
        ("jobs", 0, 5),
        ("jobs", 1, 5),
        ("jobs", 1, 12),
        ("mails", 0, 5),
    ):
        headers = FailedRecord("g", topic, partition, offset, "", 1).added_headers()
        if erases(ParsedLine("parked", None, b"ann", headers)):
            erased.append(f"{topic}:{partition}@{offset}")
    assert erased == expected


def test_the_default_dead_letter_topic_is_found_without_a_queue_unless_it_is_selected():
    assert find(selected=["mails"]).names == ["mails.failed"]
    assert find(selected=["mails", "mails.failed"]).names == []


@pytest.mark.parametrize("operation", [Operation.DESCRIBE, Operation.READ, Operation.DELETE])
def test_a_dead_letter_topic_without_permissions_is_reported(operation):
    found = find(queue(jobs="parked"), denied=[operation])
    is_named = operation is not Operation.DESCRIBE
    assert (found.names, found.omitted) == ([], ["parked" if is_named else HIDDEN_TOPIC])
    [place] = found.remaining_places()
    with pytest.raises(ServiceError) as caught:
        found.check_erasable()
    assert caught.value.reason is Reason.PERMISSION_DENIED
    assert ("parked" in place) == ("parked" in caught.value.message) == is_named


def test_an_incomplete_list_of_queues_is_reported():
    found = find(problems=["coordinator 7 is down"])
    assert "coordinator 7 is down" in found.remaining_places()[0]
    with pytest.raises(ServiceError, match="coordinator 7 is down; nothing was erased"):
        found.check_erasable()
