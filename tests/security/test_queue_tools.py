"""Workers, the health check and ``queue retry`` in a cluster with ACLs."""

import json

import pytest

from millstream import (
    Admin,
    Consumer,
    OffsetSpec,
    PermissionDeniedError,
    Producer,
    QueueConsumer,
    TopicPartition,
)
from millstream_server.cli.main import main
from tests.queue_worker import fail_jobs
from tests.security.secured import secured_cluster

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("keys"), 1) as secured:
        yield secured


def client_of(secured, token):
    return {"bootstrap_servers": secured.addresses[0], "token": token}


def test_health_names_a_queue_only_to_users_who_may_describe_it(secured):
    def text_for(token):
        with Admin(**client_of(secured, token)) as admin:
            findings = admin.describe_health().findings
        (text,) = (one.text for one in findings if one.code == "QUEUE_TOPIC_COMPACTED")
        return text

    secured.create_topic("payroll")
    with Admin(**client_of(secured, secured.admin_token)) as admin:
        admin.alter_configs({"payroll": {"cleanup.policy": "compact"}})
        admin.reset_queue("payers", {"payroll": 0})
    assert "queue `payers` on `payroll`" in text_for(secured.admin_token)
    assert "pay" not in text_for(secured.token("monitor", ("DESCRIBE", "cluster")))


def test_retry_sends_nothing_for_a_user_who_may_not_store_its_progress(secured, monkeypatch):
    def retry_as(user, on_group):
        grants = ("WRITE", "topic:jobs"), ("READ", "topic:jobs.failed"), (on_group, "group:workers")
        monkeypatch.setenv("MILLSTREAM_TOKEN", secured.token(user, *grants))
        code = main(
            ["queue", "retry", "workers", "-y", "-b", secured.addresses[0], "--timeout", "60s"]
        )
        with Admin(**client) as admin:
            (end,) = admin.list_offsets({TopicPartition("jobs", 0): OffsetSpec.latest()}).values()
        return code == 0, end.offset

    client = client_of(secured, secured.admin_token)
    secured.create_topic("jobs")
    with Producer(**client) as producer:
        producer.send("jobs", "bad")
    fail_jobs(client, "workers", "jobs", 1)
    assert retry_as("viewer", "DESCRIBE") == (False, 1)
    assert retry_as("operator", "READ") == (True, 2)


def test_a_worker_with_only_read_is_told_how_to_get_its_dead_letter_topic(secured, monkeypatch):
    secured.create_topic("emails")
    token = secured.token("mailer", ("READ", "topic:emails"), ("READ", "group:senders"))

    def start(**options):
        with QueueConsumer("emails", group="senders", **options, **client_of(secured, token)):
            pass

    with pytest.raises(PermissionDeniedError, match=r"dead-letter topic.*dead_letters=None"):
        start(dead_letters="emails.failed")
    monkeypatch.setenv("MILLSTREAM_TOKEN", secured.admin_token)
    alter = ["queue", "alter", "senders", "--dead-letters", "emails=emails.failed"]
    assert main([*alter, "-b", secured.addresses[0]]) == 0
    start()


def test_dead_letters_in_a_hidden_topic_are_counted_but_not_shown(secured, monkeypatch, capsys):
    client = client_of(secured, secured.admin_token)
    secured.create_topic("mails")
    with Producer(**client) as producer:
        producer.send("mails", "bad")
    fail_jobs(client, "posters", "mails", 1)
    token = secured.token("sender", ("READ", "topic:mails"), ("READ", "group:posters"))
    monkeypatch.setenv("MILLSTREAM_TOKEN", token)
    options = ["-b", secured.addresses[0], "--timeout", "60s"]
    capsys.readouterr()
    assert main(["queue", "list", "--format", "json", *options]) == 0
    listing = capsys.readouterr().out
    assert [queue["deadLettersWaiting"] for queue in json.loads(listing)] == [1]
    assert "mails.failed" not in listing
    assert main(["queue", "dead-letters", "posters", *options]) == 1
    assert "needs READ" in capsys.readouterr().err


def test_a_groups_consumer_writes_dead_letters_with_its_own_permissions(secured):
    def process_as(user, *grants):
        token = secured.token(user, ("READ", "topic:orders"), ("READ", "group:billing"), *grants)
        options = {"group_id": "billing", "auto_offset_reset": "earliest"}
        with Consumer("orders", **options, **client_of(secured, token)) as consumer:
            consumer.process(
                lambda record: int(record.value) and consumer.stop(),
                dead_letters=True,
                max_attempts=1,
            )

    secured.create_topic("orders")
    with Producer(**client_of(secured, secured.admin_token)) as producer:
        producer.send_many("orders", ["bad", "1"], partition=0)
    with pytest.raises(PermissionDeniedError) as caught:
        process_as("reader")
    assert "needs WRITE on it, and CREATE" in caught.value.__notes__[0]
    process_as("writer", ("WRITE", "topic:orders.failed"), ("CREATE", "topic:orders.failed"))
    with Admin(**client_of(secured, secured.admin_token)) as admin:
        (end,) = admin.list_offsets(
            {TopicPartition("orders.failed", 0): OffsetSpec.latest()}
        ).values()
        admin.alter_configs({"orders.failed": {"dead.letter.sources": None}})
    assert end.offset == 1
    with Producer(**client_of(secured, secured.admin_token)) as producer:
        producer.send_many("orders", ["bad", "1"], partition=0)
    process_as("may-not-declare", ("WRITE", "topic:orders.failed"))
