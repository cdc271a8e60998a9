"""Pushes lines through Loki's API, and seals them with their stream summaries::

[[labels, [[time_ns, line, metadata], …]], …]
"""

from functools import partial
from typing import Any

from millstream import Admin, NewTopic
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.loki_queries import CATEGORIZED, get
from tests.compatibility.stored import Stored
from tests.compatibility.stored_sealed import seal_topics

_TOPIC, _TENANT = "logs.pushed", {"X-Scope-OrgID": "pushed"}
_START_NS, _END_NS = 1_760_000_000 * 10**9, 1_760_000_060 * 10**9


def store_pushed(address: str, stored: Stored) -> None:
    """Push and seal two streams."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1)])
        admin.alter_configs({_TOPIC: {"retention.ms": "-1"}})
        admin.wait_for_topics([_TOPIC])
    entries = [[_START_NS + 250_001 * at, f"level=warn n={at}", {"id": str(at)}] for at in range(9)]
    stored["pushed"] = [[{"app": "cart"}, entries[::2]], [{"app": "shop", "a": "é"}, entries[1::2]]]
    assert push(address, as_json(*stored["pushed"]), _TENANT) == (204, "")
    seal_topics(address, [_TOPIC], with_transactions=False)


def check_pushed(address: str, streams: list[Any]) -> None:
    """Check the labels, times and metadata of the pushed lines."""
    ask = partial(get, address, headers=_TENANT | CATEGORIZED, start=_START_NS, end=_END_NS)
    level = {"detected_level": "warn"}
    for pushed, entries in streams:
        selector = f'{{app="{pushed["app"]}"}}'
        labels = pushed | {"topic": _TOPIC, "service_name": pushed["app"]}
        values = [
            [str(time_ns), line, {"structuredMetadata": metadata | level, "parsed": {}}]
            for time_ns, line, metadata in entries
        ]
        found = ask("query_range", query=selector, direction="forward")
        assert found.result("streams") == [(labels, values)]
        assert ask("series", **{"match[]": selector}).data == [labels | level]
        assert ask("index/stats", query=selector).json["entries"] == len(entries)
