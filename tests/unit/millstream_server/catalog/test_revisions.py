"""No kind of item in the catalog loses a concurrent change."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from uuid import uuid4

import pytest

from millstream import (
    Admin,
    InvalidRequestError,
    ResourceAlreadyExistsError,
    VersionConflictError,
)
from millstream.testing import Cluster
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.main import main
from tests.catalog_kinds import KINDS
from tests.compatibility.stored_revisions import check_revisions, store_revisions

pytestmark = pytest.mark.slow
every_kind = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=2) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def admins(cluster):
    with ExitStack() as stack:
        addresses = cluster.bootstrap_servers.split(",")
        yield [stack.enter_context(Admin(bootstrap_servers=one)) for one in addresses]


@pytest.fixture
def admin(admins):
    return admins[0]


@pytest.fixture
def name():
    return uuid4().hex


@every_kind
def test_a_stale_revision_neither_replaces_nor_deletes_an_item(kind, admin, name):
    def check_rejected(revision):
        with pytest.raises(VersionConflictError, match="was changed meanwhile") as caught:
            kind.put(admin, name, "stale", revision)
        assert not caught.value.retriable
        with pytest.raises(VersionConflictError, match="was changed meanwhile"):
            kind.delete(admin, name, revision=revision)

    first = kind.put(admin, name, "first")
    kind.put(admin, f"other-{name}", "unrelated")
    second = kind.put(admin, name, "second", first)
    check_rejected(first)
    assert "second" in repr(kind.read(admin, name))

    kind.delete(admin, name, revision=second)
    with pytest.raises(VersionConflictError, match="was deleted meanwhile"):
        kind.put(admin, name, "stale", second)
    assert kind.read(admin, name) is None

    assert kind.put(admin, name, "second") > second > first
    check_rejected(first)
    check_rejected(second)


@every_kind
def test_exactly_one_of_two_concurrent_changes_succeeds(kind, admins, name):
    def race(change, words, failure):
        with ThreadPoolExecutor(2) as pool:
            calls = [
                pool.submit(change, admin, kind.define(name, word))
                for admin, word in zip(admins, words, strict=True)
            ]
        errors = [call.exception() for call in calls]
        assert set(map(type, errors)) == {type(None), failure}
        stored = kind.read(admins[0], name)
        assert words[errors.index(None)] in repr(stored)
        return stored.revision

    revision = race(kind.create, ["north", "south"], ResourceAlreadyExistsError)
    race(
        lambda admin, item: kind.apply(admin, item, {name: revision}),
        ["east", "west"],
        VersionConflictError,
    )


@pytest.mark.parametrize(
    ("noun", "field"),
    [("dashboard", "filter"), ("search", "query"), ("alert destination", "body_template")],
)
def test_the_revision_in_a_listed_definition_is_neither_sent_nor_compared(admin, name, noun, field):
    kind = KINDS[noun]
    kind.put(admin, name, "first")
    listed = kind.read(admin, name)
    for text in ('"second"', '"third"'):
        edited = replace(listed, **{field: text})
        kind.apply(admin, edited, {name: 0})
        assert kind.read(admin, name) == edited


@pytest.mark.parametrize("noun", [noun for noun in KINDS if noun != "search"])
def test_a_revision_under_another_name_is_rejected(admin, name, noun):
    kind = KINDS[noun]
    with pytest.raises(InvalidRequestError, match=r"typo'? has a revision, but no definition"):
        kind.apply(admin, kind.define(name, "first"), {"typo": 1})


def test_a_mute_checks_the_revision_and_does_not_conflict_with_an_edit(admin, name):
    first = KINDS["alert"].put(admin, name, "first")
    admin.mute_alert(name, 3_600_000, revision=first)
    KINDS["alert"].put(admin, name, "second", first)
    with pytest.raises(VersionConflictError):
        admin.unmute_alert(name, revision=first)
    assert admin.describe_alert(name).muted_until_ms


@pytest.mark.parametrize(
    ("noun", "command", "owner", "step"),
    [
        ("policy", "alter --mask email --yes", Admin, "test_policy"),
        ("parser", "alter --where a=b --yes", Admin, "preview_parsers"),
        ("alert", "adopt", Admin, "describe_alert"),
        *((noun, "delete --yes", Invocation, "confirm") for noun in KINDS if noun != "search"),
    ],
)
def test_a_command_keeps_a_change_that_was_made_while_it_ran(
    cluster, admin, name, noun, command, owner, step, monkeypatch, capsys, caplog
):
    # The command line changes these levels, and caplog restores them.
    for logger in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", logger)
    kind = KINDS[noun]
    kind.put(admin, name, "first")
    original = getattr(owner, step)

    def interrupted(*arguments, **options):
        try:
            return original(*arguments, **options)
        finally:
            kind.put(admin, name, "second")

    monkeypatch.setattr(owner, step, interrupted)
    assert main([*f"{noun} {command} {name}".split(), "-b", cluster.bootstrap_servers]) != 0
    assert "was changed meanwhile" in capsys.readouterr().err
    assert "second" in repr(kind.read(admin, name))


def test_items_keep_their_revisions_after_a_restart(tmp_path):
    @contextmanager
    def started():
        with (
            Cluster(folder=tmp_path) as cluster,
            Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        ):
            yield cluster.bootstrap_servers, admin

    stored = {}
    with started() as (address, admin):
        for kind in KINDS.values():
            first = kind.put(admin, "a", "x")
            assert kind.put(admin, "a", "y", first) > first > 0
        store_revisions(address, stored)
    with started() as (address, _):
        check_revisions(address, stored["revisions"])
