"""The resources that the Kafka port shows to a caller with few permissions, on several nodes."""

import struct
import sys
import tracemalloc
import uuid

import pytest

from millstream_server.kafka.groups.visibility import visible_assignment, visible_subscription
from millstream_server.runtime.rpc.access import UNRESTRICTED, Access
from tests.fakes.traced_memory import stop_tracing
from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, request
from tests.security.secured import acl, secured_cluster
from tests.waiting import wait_until

TOPIC, GROUP, NOT_LEADER = 29, 30, 6
# The first node is a metadata node and the only coordinator. The others are brokers.
COORDINATOR, BROKER, OTHER_BROKER = 1, 2, 3
READ, WRITE, DELETE, DESCRIBE, IDEMPOTENT_WRITE = (1 << bit for bit in (3, 4, 6, 8, 12))


class Nodes:
    def __init__(self, secured):
        self.secured = secured
        with logged_in(secured.cluster.kafka_bootstrap, secured.admin_token) as admin:
            nodes = admin.call(request("metadata", 9, {"topics": []})).brokers
        self._addresses = {one.node_id: f"{one.host}:{one.port}" for one in nodes}

    def admin(self, node_id):
        return logged_in(self._addresses[node_id], self.secured.admin_token)

    def user(self, node_id, name, *permissions):
        token = self.secured.token(name, *(one.split() for one in permissions))
        return logged_in(self._addresses[node_id], token)

    def topic(self, name):
        return uuid.UUID(bytes=self.secured.create_topic(name).topic_id)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("visibility"), brokers=2) as secured:
        nodes = Nodes(secured)
        with nodes.admin(COORDINATOR) as admin:
            wait_until(
                lambda: codes(admin.call(request("find_coordinator", 1, {"key": "g"}))) == {0}
            )
            wait_until(lambda: codes(admin.call(request("list_groups", 4, {}))) == {0})
        yield nodes


PARTITION = {"name": "a", "topic": "a", "partitions": [{}], "partition_indexes": [0]}


@pytest.mark.parametrize(
    ("name", "version", "operation"),
    [
        ("produce", 9, "WRITE"),
        ("fetch", 11, "READ"),
        ("list_offsets", 7, "DESCRIBE"),
        ("offset_for_leader_epoch", 4, "DESCRIBE"),
        ("describe_producers", 0, "READ"),
    ],
)
def test_a_coordinator_checks_requests_for_partitions_and_sees_a_grant_through_another_node(
    nodes, name, version, operation
):
    produced = {"acks": 1, "topic_data": [{"name": "a", "partition_data": [{}]}]}
    asked = request(name, version, produced | {"topics": [PARTITION]})
    with nodes.user(COORDINATOR, name) as client:
        assert codes(client.call(asked)) - {0} == {TOPIC}
        nodes.secured.add_acls(acl(name, operation, "topic:a"))
        assert codes(client.call(asked)) - {0} == {NOT_LEADER}


def test_a_grant_through_one_broker_applies_to_the_next_request_on_another(nodes):
    with nodes.user(OTHER_BROKER, "granted") as client:
        for name in (f"granted-{number}" for number in range(10)):
            fields = {"topics": [{"name": name}], "allow_auto_topic_creation": False}
            asked = request("metadata", 9, fields)
            assert TOPIC in codes(client.call(asked))
            nodes.secured.add_acls(acl("granted", "DESCRIBE", f"topic:{name}"))
            assert TOPIC not in codes(client.call(asked))


def test_a_denied_caller_does_not_create_the_topic_that_stores_groups(tmp_path):
    with secured_cluster(tmp_path) as secured:
        nodes = Nodes(secured)
        with nodes.user(1, "nobody") as client, nodes.admin(1) as admin:
            asked = request("find_coordinator", 4, {"coordinator_keys": ["g"]})
            assert codes(client.call(asked)) == {GROUP}
            assert admin.call(request("metadata", 9, {"topics": None})).topics == ()


class Member:
    """A member under KIP-848 that takes every assignment at once."""

    def __init__(self, client, group, name, **subscription):
        self._client = client
        self._fields = {"group_id": group, "member_id": name, "topic_partitions": []}
        self.owned = {}
        self.poll(**subscription)

    def poll(self, **fields):
        response = self._client.call(request("consumer_group_heartbeat", 1, self._fields | fields))
        assert codes(response) == {0}
        if response.assignment is not None:
            self.owned = {o.topic_id: [*o.partitions] for o in response.assignment.topic_partitions}
        owned = [{"topic_id": key, "partitions": numbers} for key, numbers in self.owned.items()]
        self._fields |= {"member_epoch": response.member_epoch, "topic_partitions": owned}
        return set(self.owned)


def descriptions(client, group):
    """The responses of DescribeGroups and ConsumerGroupDescribe."""
    asked = {"groups": [group], "group_ids": [group], "include_authorized_operations": True}
    requests = request("describe_groups", 5, asked), request("consumer_group_describe", 0, asked)
    return [client.call(one).groups[0] for one in requests]


def test_a_regular_expression_behaves_as_if_hidden_topics_did_not_exist(nodes):
    seen, _ = nodes.topic("re.seen"), nodes.topic("re.hidden")
    with nodes.user(COORDINATOR, "re", "READ group:re", "READ topic:re.seen*") as client:
        member = Member(client, "re", "m", subscribed_topic_regex=r"re\..*")
        wait_until(lambda: member.poll() == {seen})
        member.poll()
        classic, consumer = descriptions(client, "re")
        assert codes((classic, consumer)) == {0}
        assert "re.hidden" not in repr((classic, consumer))
        assert classic.group_state == consumer.group_state == "Stable"
        assert b"re.seen" in classic.members[0].member_metadata
        assert b"re.seen" in classic.members[0].member_assignment
        assert [one.topic_id for one in consumer.members[0].assignment.topic_partitions] == [seen]


def test_a_member_whose_regular_expression_matches_a_hidden_topic_keeps_rebalancing(nodes):
    first, hidden = nodes.topic("go.seen1"), nodes.topic("go.hidden")
    with nodes.user(COORDINATOR, "go", "READ group:go", "READ topic:go.seen*") as client:
        member = Member(client, "go", "m", subscribed_topic_regex=r"go\..*")
        wait_until(lambda: member.poll() == {first})
        second = nodes.topic("go.seen2")
        wait_until(lambda: member.poll() == {first, second})
        nodes.secured.add_acls(acl("go", "READ", "topic:go.hidden"))
        wait_until(lambda: member.poll() == {first, second, hidden})


def test_group_descriptions_hide_a_topic_that_another_member_names(nodes):
    names = ["named.seen", "named.hidden"]
    ids = set(map(nodes.topic, names))
    permissions = "DESCRIBE group:named", "DESCRIBE topic:named.seen"
    with nodes.admin(COORDINATOR) as admin, nodes.user(COORDINATOR, "op", *permissions) as client:
        member = Member(admin, "named", "m", subscribed_topic_names=names)
        wait_until(lambda: member.poll() == ids)
        assert all("named.hidden" in repr(one) for one in descriptions(admin, "named"))
        classic, consumer = descriptions(client, "named")
    assert (codes(classic), codes(consumer)) == ({0}, {TOPIC})
    assert "named.seen" in repr(classic)
    assert "named.hidden" not in repr((classic, consumer))


class SeesA(Access):
    restricted = True

    def permits(self, kind, name, operation=None):
        return name == "a"


def test_the_data_of_a_classic_consumer_is_unchanged_unless_it_names_a_hidden_topic():
    def subscription(owned):
        return struct.pack(">hih1si4sih1sii", 1, 1, 1, b"a", 4, b"user", 1, 1, owned, 1, 0)

    assert visible_subscription(SeesA(), subscription(b"a")) == subscription(b"a")
    assert visible_subscription(SeesA(), subscription(b"z")) == struct.pack(
        ">hih1si", 0, 1, 1, b"a", 0
    )
    for visible in (visible_subscription, visible_assignment):
        for corrupt in (b"", subscription(b"z")[:8], struct.pack(">hi", 0, -1)):
            assert (visible(SeesA(), corrupt), visible(UNRESTRICTED, corrupt)) == (b"", corrupt)


def test_authorized_operations_follow_the_acls_of_each_caller(nodes):
    nodes.topic("ops")
    asked = {"topics": [{"name": "ops"}], "include_topic_authorized_operations": True}
    asked |= {"include_cluster_authorized_operations": True}

    def operations(client):
        response = client.call(request("metadata", 9, asked))
        cluster = client.call(request("describe_cluster", 0, asked)).cluster_authorized_operations
        assert cluster == response.cluster_authorized_operations
        return response.topics[0].topic_authorized_operations, cluster

    permissions = "WRITE topic:ops", "READ group:ops"
    with nodes.admin(COORDINATOR) as admin, nodes.user(COORDINATOR, "ops", *permissions) as client:
        Member(admin, "ops", "m", subscribed_topic_names=["ops"])
        everything = operations(admin)  # this response is cached
        assert operations(client) == (WRITE | DESCRIBE, 0)
        assert operations(admin) == everything
        assert {one.authorized_operations for one in descriptions(client, "ops")} == {
            READ | DESCRIBE
        }
        assert descriptions(admin, "ops")[0].authorized_operations == READ | DELETE | DESCRIBE
        nodes.secured.add_acls(acl("ops", "DESCRIBE"))
        wait_until(
            lambda: client.call(request("describe_cluster", 0, asked)).cluster_authorized_operations
        )
        assert operations(client) == (WRITE | DESCRIBE, DESCRIBE | IDEMPOTENT_WRITE)


def test_create_topics_returns_configs_only_with_describe_configs(nodes):
    names = "new.plain", "new.shown"
    topics = [{"name": one, "num_partitions": 1, "replication_factor": 1} for one in names]
    with nodes.user(
        BROKER, "new", "CREATE topic:new.*", "DESCRIBE_CONFIGS topic:new.shown"
    ) as client:
        plain, shown = client.call(request("create_topics", 7, {"topics": topics})).topics
    assert (plain.error_code, plain.topic_config_error_code) == (0, TOPIC)
    assert (plain.num_partitions, plain.replication_factor, plain.configs) == (-1, -1, ())
    assert (codes(shown), shown.num_partitions) == ({0}, 1)
    assert "retention.ms" in {one.name for one in shown.configs}


def test_a_connection_does_not_remember_every_name_that_it_asks_for(nodes):
    def ask(client, round_):
        topics = [{"topic": f"{round_}.{number}".ljust(249, "x")} for number in range(3000)]
        client.call(request("offset_for_leader_epoch", 4, {"topics": topics}))

    with nodes.user(COORDINATOR, "curious", "DESCRIBE topic:*") as client:
        tracemalloc.start()
        try:
            for round_ in range(4):
                ask(client, round_)
            client.call(request("api_versions", 0, {}))  # The node is done with the last round.
            blocks = tracemalloc.take_snapshot().traces
        finally:
            stop_tracing()
    # Other threads allocate memory too, so only the blocks with the size of a name count.
    assert sum(block.size == sys.getsizeof("x" * 249) for block in blocks) < 6000


def test_reassignments_elections_and_log_dirs_need_permissions_and_hide_topics(tmp_path):
    names = "seen", "hidden"

    def topics(response, field, name="name"):
        return {getattr(one, name) for one in getattr(response, field)}

    with secured_cluster(tmp_path, brokers=2) as secured:
        nodes = Nodes(secured)
        with nodes.admin(BROKER) as admin, nodes.user(BROKER, "op", "DESCRIBE topic:seen") as op:
            placed = {"num_partitions": -1, "replication_factor": -1}
            placed |= {"assignments": [{"broker_ids": [OTHER_BROKER, BROKER]}]}
            created = {"topics": [placed | {"name": one} for one in names]}
            assert codes(admin.call(request("create_topics", 4, created))) == {0}
            secured.cluster.stop(OTHER_BROKER)  # elections are now needed, and moves cannot finish
            moves = [{"name": one, "partitions": [{"replicas": [OTHER_BROKER]}]} for one in names]
            move = request("alter_partition_reassignments", 0, {"topics": moves})
            listing = request("list_partition_reassignments", 0, {"topics": None})
            assert codes(op.call(move)) == {31}
            assert topics(admin.call(listing), "topics") == set()
            secured.add_acls(acl("op", "ALTER"))
            election = request("elect_leaders", 2, {"topic_partitions": None})
            assert topics(admin.call(election), "replica_election_results", "topic") == {*names}
            assert topics(op.call(election), "replica_election_results", "topic") == {"seen"}
            assert codes(op.call(move)) == {0}
            assert topics(admin.call(listing), "topics") == {*names}
            assert topics(op.call(listing), "topics") == {"seen"}
            folders = request("describe_log_dirs", 4, {"topics": None})
            assert topics(op.call(folders).results[0], "topics") == {"seen"}
