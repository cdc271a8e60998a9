"""A change of parsers needs the permission of the policies that it can affect, and shows its
effect on them."""

from contextlib import ExitStack
from dataclasses import replace

import pytest

from millstream import Admin, Parser, PermissionDeniedError, Policy, Producer
from tests.security.secured import secured_cluster

PARSER = Parser("shop", topics=["logs.shop"], pattern="<path>|<session>|<message>")
LINES = ["/health|s1|ok", "/health|s2|ok", "/cart|s3|paid by ann@shop.example", "starting"]


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), 1) as running:
        running.create_topic("logs.shop")
        yield running


@pytest.fixture(autouse=True)
def root(secured):
    with Admin(bootstrap_servers=secured.addresses, token=secured.admin_token) as admin:
        yield admin
        for policy in admin.list_policies():
            admin.delete_policy(policy.name)
        for parser in admin.list_parsers():
            admin.delete_parser(parser.name)


@pytest.fixture
def user(secured):
    with ExitStack() as stack:
        yield lambda name, *permissions: stack.enter_context(
            Admin(bootstrap_servers=secured.addresses, token=secured.token(name, *permissions))
        )


def store_lines(secured, topic):
    secured.create_topic(topic)
    with Producer(bootstrap_servers=secured.addresses, token=secured.admin_token) as producer:
        for line in LINES:
            producer.send(topic, line.encode())


def test_only_a_policy_that_reads_fields_of_the_same_topics_guards_a_parser(root, user):
    ann = user("ann", ("ALTER", "topic:logs.shop*"))
    root.apply_policies(
        [
            Policy("words", "@logs", where='healthz -"no stock"', drop=True),
            Policy("detectors", "@logs", mask="email", mask_regexes="s[0-9]"),
            Policy("elsewhere", ["logs.pay", "logs.web*"], where="path=/health", drop=True),
            Policy("own", "logs.shop*", where="path=/health", drop=True),
        ]
    )
    ann.create_parser(replace(PARSER, topics=["logs.shop*"]))
    ann.delete_parser(PARSER.name)


@pytest.mark.parametrize(
    "definition",
    [
        {"where": "NOT level>=warn", "drop": True},
        {"where": "path=/cart", "mask": "email"},
        {"mask_fields": "session"},
        {"sample": 0.5},
    ],
)
def test_each_change_of_a_parser_needs_the_permission_of_a_dependent_policy(root, user, definition):
    bob = user("bob", ("ALTER", "topic:logs.shop"), ("ALTER", "topic:orders"))
    bob.create_parser(PARSER)
    root.create_policy(Policy("guard", ["@logs", "payroll"], **definition))
    for change in (
        lambda: bob.create_parser(replace(PARSER, name="second")),
        lambda: bob.apply_parsers([replace(PARSER, pattern="<message>")], validate_only=True),
        lambda: bob.apply_parsers([replace(PARSER, topics=["orders"])]),
        lambda: bob.delete_parser(PARSER.name),
    ):
        with pytest.raises(PermissionDeniedError, match="the policy guard") as denial:
            change()
        assert "payroll" not in str(denial.value)
    assert bob.apply_parsers([PARSER]) == {"shop": "unchanged"}
    assert [info.parser for info in root.list_parsers()] == [PARSER]


def test_a_denial_does_not_name_a_policy_that_the_caller_may_not_see(root, user):
    root.create_policy(Policy("merger", "*.private", sample=0.5))
    carol = user("carol", ("ALTER", "topic:team.*"))
    with pytest.raises(PermissionDeniedError, match="what a policy matches") as denial:
        carol.create_parser(replace(PARSER, topics=["team.*"]))
    assert "merger" not in str(denial.value)
    assert "private" not in str(denial.value)


def counts(effects):
    return {one.policy: (one.tested_lines, one.added_lines, one.removed_lines) for one in effects}


def creation(admin, topic):
    return counts(admin.preview_parsers([replace(PARSER, topics=[topic])]))


def policies_for(topic):
    return [
        Policy("health", topic, where="path=/health", drop=True),
        Policy("sessions", topic, mask_fields="session"),
        Policy("buyers", topic, where="path=/cart", mask="email"),
        Policy("unrelated", topic, where="status=200", drop=True),
    ]


def test_a_preview_counts_the_lines_that_a_new_parser_gives_to_each_policy(secured, root):
    root.apply_policies(policies_for("logs.new"))
    store_lines(secured, "logs.new")
    assert creation(root, "logs.new") == {
        "buyers": (4, 1, 0),
        "health": (4, 2, 0),
        "sessions": (4, 3, 0),
    }
    assert root.list_parsers() == []


def test_a_preview_shows_what_policies_would_lose_although_they_have_changed_the_lines(
    secured, root
):
    root.create_parser(replace(PARSER, topics=["logs.old"]))
    root.apply_policies(policies_for("logs.old"))
    store_lines(secured, "logs.old")
    assert counts(root.preview_parser_deletion("shop")) == {
        "buyers": (2, 0, 1),
        "health": (2, 0, 0),
        "sessions": (2, 0, 1),
    }
    assert len(root.list_parsers()) == 1


def test_a_preview_reveals_nothing_about_lines_that_the_caller_may_not_read(secured, root, user):
    root.apply_policies(policies_for("logs.closed")[:1])
    store_lines(secured, "logs.closed")
    blind = user("blind", ("ALTER", "topic:logs.closed"))
    assert creation(blind, "logs.closed") == {"health": (0, 0, 0)}
    reader = user("reader", ("ALTER", "topic:logs.closed"), ("READ", "topic:logs.closed"))
    assert creation(reader, "logs.closed") == {"health": (4, 2, 0)}
