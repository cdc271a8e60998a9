"""Presences suspend deletions for as long as they may belong to a running copy."""

from millstream_server.archive.broker.rules.copies import ClusterCopyDetector, Presence


def observe(copies, sequence, elapsed_ms, registered=()):
    copies.observe({"a": Presence(sequence, 100, "host:1")}, set(registered), elapsed_ms)
    return copies.allow_deletion(), copies.allow_deletion(at_once=True), copies.stale


def test_a_copy_suspends_deletions_for_the_longer_grace_period():
    copies = ClusterCopyDetector(10)
    assert not copies.allow_deletion()
    assert observe(copies, 1, 10) == (False, True, [])
    assert observe(copies, 2, 10) == (False, False, [])
    assert observe(copies, 2, 99) == (False, False, [])
    assert observe(copies, 2, 1) == (True, True, ["a"])


def test_a_fenced_broker_suspends_deletions_only_while_it_runs_and_is_no_copy():
    copies = ClusterCopyDetector(10)
    copies.members.add("a")
    assert observe(copies, 1, 10, registered=["a"]) == (True, True, [])
    assert observe(copies, 2, 10, registered=["a"]) == (False, True, [])
    assert observe(copies, 3, 10) == (False, True, [])  # It wrote once more before its restart.
