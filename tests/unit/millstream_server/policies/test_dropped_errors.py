"""The leaders count the errors that policies remove, and the health check reports recent ones."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from millstream import Admin, NewTopic, Policy, Producer
from millstream.testing import Cluster
from millstream_server.policies.broker.counts import PolicyCounters
from millstream_server.policies.dropped_errors import error_findings
from millstream_server.policies.records import PlainRecord, rewritten_records
from millstream_server.policies.rewriting.messages import PolicyRule, RuleCount, TopicRules
from tests.fakes.policy_workers import inline_rewriter

PINGS = PolicyRule("pings", "ping", 0)
MINUTE_MS = 60_000


class Leader:
    def __init__(self, *rules):
        self.now_ms = 0
        self.rules = rules
        clock = SimpleNamespace(monotonic_ms=lambda: self.now_ms)
        self.counters = PolicyCounters(clock, lambda topic: self.rules)

    def drop(self, rule, error_count):
        self.counters.add(TopicRules("logs", (rule,)), [RuleCount(rule.name, 9, 90, error_count)])

    def recent(self):
        return sum(own.counts.recent_error_lines for own in self.counters.messages())


@pytest.mark.parametrize("copies", [1, 100])
async def test_each_policy_counts_only_the_errors_that_it_removes(copies):
    lines = [b"ERROR ping", b'{"level":"fatal","msg":"ping"}', b"INFO ping error", b"ERROR kept"]
    records = [PlainRecord(None, line) for line in [*lines, b"INFO pong"] * copies]
    rules = TopicRules("logs", (PINGS, PolicyRule("pongs", "ping OR pong", 0)))
    counts = []
    await rewritten_records(inline_rewriter(), rules, records, counts.extend)
    assert {each.name: each.error_count for each in counts} == {"pings": 2 * copies, "pongs": 0}


def test_dropped_errors_expire_from_the_report_but_not_from_the_metric():
    leader = Leader(PINGS)
    leader.drop(PINGS, 2)
    leader.now_ms = 15 * MINUTE_MS
    leader.drop(PINGS, 1)
    assert leader.recent() == 3
    leader.now_ms = 16 * MINUTE_MS
    assert leader.recent() == 1
    leader.now_ms = 31 * MINUTE_MS
    assert leader.recent() == 0
    values = {one.name: one.value for family in leader.counters.collect() for one in family.samples}
    assert values["millstream_policy_dropped_errors_total"] == 3


def test_an_append_from_before_a_change_does_not_count_against_the_new_definition():
    changed = PolicyRule("pings", "ping status=200", 0)
    leader = Leader(changed)
    leader.drop(PINGS, 2)
    assert leader.recent() == 0
    leader.drop(changed, 1)
    assert leader.recent() == 1


def test_the_findings_name_the_policies_that_drop_the_most_errors():
    leader = Leader(*(PolicyRule(name, "", 0) for name in "abcde"))
    for error_count, rule in enumerate(leader.rules):
        leader.drop(rule, error_count)
    *named, total = error_findings(leader.counters.messages(), lambda topic: True)
    assert [finding.text.split()[2] for finding in named] == ["`e`", "`d`", "`c`"]
    assert total.text.startswith("4 policies are dropping errors")


@pytest.mark.slow
def test_the_errors_of_all_leaders_are_reported_until_the_policy_is_fixed():
    def notes():
        findings = admin.describe_health().findings
        return [finding for finding in findings if finding.code == "POLICY_DROPS_ERRORS"]

    policy = Policy("pings", "logs", where="ping", drop=True)
    with Cluster(3) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        [topic] = admin.create_topics([NewTopic("logs", 3)])
        assert len({partition.leader_id for partition in topic.partitions}) == 3
        admin.create_policy(policy)
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for partition in range(3):
                producer.send("logs", "ERROR ping", partition=partition)
        [note] = notes()
        info = admin.describe_policy("pings")
        assert info.recent_error_lines == 3
        assert note.text == f"the policy `pings` {info.risks[0]}"
        admin.apply_policies([replace(policy, where="ping NOT level>=error")])
        assert (notes(), admin.describe_policy("pings").risks) == ([], ())
