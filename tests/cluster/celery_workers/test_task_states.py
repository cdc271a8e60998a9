"""The server and Celery agree on revoked tasks and on dead letters."""

import time

import pytest
from celery import chord
from celery.exceptions import ChordError

from millstream import Admin, Consumer, NewTopic, QueueConsumer, TopicPartition
from millstream.celery import DeadLetterError, _dead_letters
from millstream.celery._dead_letters import DeadLetterWatch
from millstream.celery._revocation_reader import RevocationReader
from millstream.celery._settings import read_settings
from tests.cluster.celery_workers.deployment import LATE
from tests.security.secured import secured_cluster
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow


def settings_of(site, **options):
    connection = site.app.connection(transport_options=options)
    return read_settings(connection, {}, tls=False)


def read(reader):
    asked_at = time.monotonic()
    reader.refresh()
    wait_until(lambda: reader.complete_at >= asked_at)
    return reader.table


def test_a_worker_discards_revoked_tasks_and_fails_dead_letters_from_before_its_start(
    deploy, tmp_path
):
    (tmp_path / "results").mkdir()
    site = deploy({"max_attempts": 1}, result_backend=f"file://{tmp_path}/results", **LATE)
    dead = site.send(
        "mark", "dead", link_error=site.app.signature("mark", ["errback"], immutable=True)
    )
    with QueueConsumer(
        f"{site.namespace}.celery", group=site.namespace, bootstrap_servers=site.servers
    ) as queue:
        queue.receive(timeout=LIMIT_S)[0].reject("the lock expired")
    revoked = site.send("mark", "revoked", countdown=0.1)
    site.send("mark", "stamped", countdown=0.1, stamped_headers=["batch"], batch="7")
    site.send("mark", "kept", countdown=0.1)
    revoked.revoke()
    site.app.control.revoke_by_stamped_headers({"batch": "7"})

    worker = site.start_worker("--without-mingle")
    site.wait_for_count("accepted", 4)
    assert sorted(start["label"] for start in site.starts()) == ["errback", "kept"]
    assert revoked.state == "REVOKED"
    with pytest.raises(DeadLetterError, match="at attempt 1: the lock expired"):
        dead.get(LIMIT_S)
    worker.stop()
    assert "WARNING" not in worker.log


@pytest.mark.full
@pytest.mark.parametrize("pool", ["prefork", "solo", "threads", "gevent"])
def test_a_worker_stores_the_revocations_of_a_sender_that_does_not(deploy, pool, monkeypatch):
    monkeypatch.setattr("millstream.celery._revocation_topic.keys_of_command", lambda *_: [])
    site = deploy(task_annotations={"mark": {"rate_limit": "100/s"}})
    first = site.start_worker("--pool", pool, "--without-mingle")
    revoked = site.send("mark", "revoked", countdown=0.1, queue="later")
    site.send("mark", "kept", countdown=0.1, queue="later")
    revoked.revoke()
    reader = RevocationReader(settings_of(site))
    wait_until(lambda: read(reader).is_revoked_since(b'["id","%s"]' % revoked.id.encode(), 0))
    reader.close()
    first.stop()
    site.start_worker("--pool", pool, "--without-mingle", "-Q", "later")
    site.wait_for_count("accepted", 2)
    assert [start["label"] for start in site.wait_for_starts("kept")] == ["kept"]
    assert not site.starts("revoked")


@pytest.mark.full
@pytest.mark.parametrize(
    "part",
    [("crash", ["part"]), ("reject", ["part", True]), ("reject", ["part", False]), ("unknown", [])],
)
def test_a_dead_letter_fails_its_chord_once(deploy, tmp_path, part):
    (tmp_path / "results").mkdir()
    site = deploy(
        {"max_attempts": 1},
        result_backend=f"file://{tmp_path}/results",
        task_reject_on_worker_lost=True,
        worker_lost_wait=1,
        **LATE,
    )
    for _ in range(2):
        site.start_worker("--without-mingle")
    signature = site.app.signature
    body = signature("total").on_error(signature("mark", ["errback"], immutable=True))
    result = chord([signature("add", (1, 2)), signature(*part)], body, app=site.app)()
    wait_until(result.ready)
    assert isinstance(result.result, ChordError)
    site.wait_for_starts("errback")
    site.wait_for_count("depth", 0)
    assert len(site.starts("errback")) == 1


@pytest.mark.full
def test_the_task_that_killed_a_worker_fails_and_succeeds_when_it_is_retried(deploy, tmp_path):
    (tmp_path / "results").mkdir()
    options = {"max_attempts": 1, "lock_duration": "3s"}
    site = deploy(options, result_backend=f"file://{tmp_path}/results", **LATE)
    result = site.send("crash", "crash")
    site.start_worker("--pool", "solo", "--without-mingle").process.wait(LIMIT_S)
    site.start_worker("--without-mingle")
    wait_until(lambda: site.app.AsyncResult(result.id).state == "FAILURE")
    site.allow("crash")
    retry = ["queue", "retry", site.namespace, "--yes", "-b", site.servers]
    assert "warning" not in site.run("-m", "millstream_server.cli", *retry)
    wait_until(lambda: site.app.AsyncResult(result.id).state == "SUCCESS")
    assert len(site.starts("crash")) == 2


def make_dead_letters(site, count, **client):
    """Return the topic of the tasks."""
    topic = f"{site.namespace}.celery"
    for number in range(count):
        site.send("mark", number)
    with QueueConsumer(
        topic, group=site.namespace, max_attempts=1, bootstrap_servers=site.servers, **client
    ) as queue:
        for _ in range(count):
            queue.receive(timeout=LIMIT_S)[0].reject()
    return topic


def test_a_worker_of_another_queue_reports_the_dead_letters_of_a_queue_without_workers(deploy):
    site = deploy()
    make_dead_letters(site, 1)
    site.wait_for_count("dead_letters", 1)
    reported = []
    with Admin(bootstrap_servers=site.servers) as admin:
        DeadLetterWatch(settings_of(site), frozenset, reported.append).check(admin)
    assert len(reported) == 1


def test_each_waiting_dead_letter_is_reported_once_even_after_an_outage_of_the_backend(deploy):
    site = deploy()
    topic = make_dead_letters(site, 5)
    site.wait_for_count("dead_letters", 5)
    reported, outages = [], [3, 3]

    def report(letter):
        if letter.offset in outages:
            outages.pop()
            raise ConnectionError
        reported.append(letter.offset)

    def check():
        DeadLetterWatch(settings_of(site), lambda: frozenset([topic]), report).check(admin)

    with Admin(bootstrap_servers=site.servers) as admin:
        admin.mark_dead_letters_retried(site.namespace, TopicPartition(f"{topic}.failed", 0), 1, 1)
        for _ in range(2):
            with pytest.raises(ConnectionError):
                check()
        check()
        check()
        queue = admin.describe_queue(site.namespace)
    assert reported == [1, 2, 3, 4]
    assert (queue.dead_letters_waiting, queue.depth, queue.member_count) == (4, 0, 0)


def test_an_old_dead_letter_is_not_reported(deploy, monkeypatch):
    monkeypatch.setattr(_dead_letters, "_AGE_MS_MAX", -60_000)
    site, reported = deploy(), []
    topic = make_dead_letters(site, 1)
    site.wait_for_count("dead_letters", 1)
    with Admin(bootstrap_servers=site.servers) as admin:
        DeadLetterWatch(settings_of(site), lambda: frozenset([topic]), reported.append).check(admin)
        assert (reported, admin.describe_queue(site.namespace).depth) == ([], 0)


def test_a_worker_does_not_store_again_what_the_sender_has_stored(deploy):
    site = deploy()
    site.app.control.revoke("a")
    reader = RevocationReader(settings_of(site))
    reader.confirm([b'["id","a"]', b'["id","b"]'])
    wait_until(lambda: read(reader).is_revoked_since(b'["id","b"]', 0))
    reader.close()
    topic = f"{site.namespace}-revoked"
    with Consumer(topic, bootstrap_servers=site.servers, auto_offset_reset="earliest") as stored:
        assert [stored.getone().key for _ in range(2)] == [b'["id","a"]', b'["id","b"]']


def test_a_worker_keeps_reading_after_the_topic_of_revocations_was_deleted(deploy):
    site = deploy()
    site.app.control.revoke(["a", "b"])
    reader = RevocationReader(settings_of(site))
    read(reader)
    topic = f"{site.namespace}-revoked"
    with Admin(bootstrap_servers=site.servers) as admin:
        admin.delete_topics([topic])
        admin.create_topics([NewTopic(topic, 1)])

    def is_known():
        site.app.control.revoke("c")
        return read(reader).is_revoked_since(b'["id","c"]', 0)

    wait_until(is_known)
    reader.close()


def test_the_documented_permissions_suffice_and_fewer_cause_a_warning(deploy, tmp_path, caplog):
    with secured_cluster(tmp_path) as secured:
        [address] = secured.addresses
        topics = [(operation, "topic:celery*") for operation in ("CREATE", "READ", "WRITE")]
        token = secured.token("shop", ("READ", "group:celery"), *topics)
        site = deploy({"token": token}, servers=address, broker_url=f"millstream://{address}")
        site.namespace = "celery"
        site.app.control.revoke("a")
        reader = RevocationReader(settings_of(site, token=token))
        assert read(reader).is_revoked_since(b'["id","a"]', 0)
        reader.close()

        topic, reported = make_dead_letters(site, 1, token=token), []
        settings = settings_of(site, token=token)
        watch = DeadLetterWatch(settings, lambda: frozenset([topic]), reported.append)
        with Admin(settings.client) as admin:
            wait_until(lambda: watch.check(admin) or reported)

        narrow = secured.token("narrow", ("WRITE", "topic:celery-control"))
        reader = RevocationReader(settings_of(site, token=narrow))
        read(reader)
        reader.close()
        assert "may run after a restart" in caplog.text
        (tmp_path / "millstream_plugin-0.dist-info").rename(tmp_path / "first")
        sender = deploy({"token": narrow}, servers=address, broker_url=f"millstream://{address}")
        sender.app.control.revoke("b")
        assert "lasts only if a worker is running" in caplog.text
