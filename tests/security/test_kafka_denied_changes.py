"""A request on the Kafka port changes nothing while it is denied, and does once it is allowed."""

import pytest

from tests.security.kafka_clients import logged_in
from tests.security.kafka_requests import codes, produce, request
from tests.security.secured import acl, secured_cluster
from tests.waiting import wait_until

DENIALS = {29, 30, 31}
RULE = {"resource_type": 2, "resource_pattern_type": 3, "operation": 3, "permission_type": 3}
ANY_RULE = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1}
ANY_RULE |= {"permission_type": 1}


def commit(name, offset):
    topics = [{"name": name, "partitions": [{"committed_offset": offset}]}]
    return request("offset_commit", 8, {"group_id": name, "topics": topics})


def configs(name):
    entries = [{"name": "retention.ms", "value": "123456789"}]
    return {"resources": [{"resource_type": 2, "resource_name": name, "configs": entries}]}


def changes(name):
    """Return each request with its permissions, of which the first is withheld.
    ``name`` is a topic, a group and a user that exist, and ``name-new`` is a missing topic."""
    topic, group, new = f"topic:{name}", f"group:{name}", f"{name}-new"
    partition = {"name": name, "partitions": [{"offset": -1}]}
    created = {"name": new, "num_partitions": 1, "replication_factor": 1}
    rule = RULE | {"resource_name": new, "principal": f"User:{name}", "host": "*"}
    rules = ANY_RULE | {"principal_filter": f"User:{name}"}
    password = {"name": name, "mechanism": 1, "iterations": 4096, "salt": bytes(16)}
    password |= {"salted_password": bytes(32)}
    quota = {"entity": [{"entity_type": "user", "entity_name": name}]}
    quota |= {"ops": [{"key": "producer_byte_rate", "value": 1e9}]}
    member = {"group_id": name, "member_id": "m", "subscribed_topic_names": [name]}
    member |= {"topic_partitions": []}
    return {
        "produce": (produce(-1, name), f"WRITE {topic}"),
        "metadata": (
            request("metadata", 9, {"topics": [{"name": new}]}),
            f"CREATE topic:{new}",
            f"DESCRIBE topic:{new}",
        ),
        "create_topics": (
            request("create_topics", 7, {"topics": [created]}),
            f"CREATE topic:{new}",
        ),
        "delete_topics": (request("delete_topics", 5, {"topic_names": [name]}), f"DELETE {topic}"),
        "create_partitions": (
            request("create_partitions", 3, {"topics": [{"name": name, "count": 2}]}),
            f"ALTER {topic}",
        ),
        "alter_configs": (request("alter_configs", 2, configs(name)), f"ALTER_CONFIGS {topic}"),
        "incremental_alter_configs": (
            request("incremental_alter_configs", 1, configs(name)),
            f"ALTER_CONFIGS {topic}",
        ),
        "delete_records": (
            request("delete_records", 2, {"topics": [partition]}),
            f"DELETE {topic}",
        ),
        "create_acls": (request("create_acls", 3, {"creations": [rule]}), "ALTER cluster"),
        "delete_acls": (request("delete_acls", 3, {"filters": [rules]}), "ALTER cluster"),
        "alter_user_scram_credentials": (
            request("alter_user_scram_credentials", 0, {"upsertions": [password]}),
            "ALTER cluster",
        ),
        "alter_client_quotas": (
            request("alter_client_quotas", 1, {"entries": [quota]}),
            "ALTER_CONFIGS cluster",
        ),
        "offset_commit": (commit(name, 0), f"READ {group}", f"READ {topic}"),
        "offset_commit_of_topic": (commit(name, 0), f"READ {topic}", f"READ {group}"),
        "offset_delete": (
            request("offset_delete", 0, {"group_id": name, "topics": [partition]}),
            f"DELETE {group}",
            f"READ {topic}",
        ),
        "offset_delete_of_topic": (
            request("offset_delete", 0, {"group_id": name, "topics": [partition]}),
            f"READ {topic}",
            f"DELETE {group}",
        ),
        "delete_groups": (request("delete_groups", 2, {"groups_names": [name]}), f"DELETE {group}"),
        "consumer_group_heartbeat": (
            request("consumer_group_heartbeat", 1, member),
            f"READ {group}",
            f"DESCRIBE {topic}",
        ),
        "subscription": (
            request("consumer_group_heartbeat", 1, member),
            f"DESCRIBE {topic}",
            f"READ {group}",
        ),
    }


def state(admin, name):
    """Everything that one of the changes can affect."""
    offsets = [{"name": name, "partitions": [{"timestamp": which}]} for which in (-1, -2)]
    questions = (
        ("metadata", 9, {"topics": None}),
        *(("list_offsets", 7, {"topics": [one]}) for one in offsets),
        ("describe_configs", 4, configs(name)),
        ("describe_acls", 3, ANY_RULE | {"principal_filter": f"User:{name}"}),
        ("describe_user_scram_credentials", 0, {}),
        ("describe_client_quotas", 1, {}),
        ("offset_fetch", 7, {"group_id": name, "topics": None}),
        ("describe_groups", 5, {"groups": [name]}),
    )
    return [admin.call(request(*one)) for one in questions]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("changes")) as one:
        yield one


@pytest.mark.parametrize("name", changes(""))
def test_a_change_takes_effect_only_with_its_permission(secured, name):
    change, needed, *others = changes(name)[name]
    address, user = secured.cluster.kafka_bootstrap, f"caller-{name}"
    secured.create_topic(name)
    secured.add_acls(acl(name, "READ", f"topic:{name}"))
    token = secured.token(user, *(one.split() for one in others))
    with logged_in(address, secured.admin_token) as admin, logged_in(address, token) as client:
        admin.call(request("find_coordinator", 1, {"key": name}))
        wait_until(lambda: codes(admin.call(produce(-1, name))) == {0})
        wait_until(lambda: codes(admin.call(commit(name, 1))) == {0})
        before = state(admin, name)
        assert codes(client.call(change)) & DENIALS
        assert state(admin, name) == before
        secured.add_acls(acl(user, *needed.split()))
        assert not codes(client.call(change)) & DENIALS
        assert state(admin, name) != before
