"""Voters crash at each of their file operations. This is a short version of
``make campaign NAME=raft-crash``, and also shows that the campaign would detect a missing sync."""

from itertools import islice

import pytest

from tests.fakes.raft_crash_world import VOTERS, CrashWorld
from tests.fakes.raft_membership_bugs import (
    non_voting_too_late,
    snapshot_with_newest_membership,
    snapshot_without_membership,
)
from tests.fakes.traced_files import Loss, Operation
from tests.simulation.raft.crash_points import (
    LOSSES,
    Tally,
    changing_members,
    crash_at,
    play,
    points,
)

_POINTS_PER_KIND = 2


@pytest.fixture(scope="module")
def known():
    return points(seed=1)


def test_every_file_is_written_synced_renamed_and_its_directory_synced(known):
    kinds = {(operation.what, operation.file) for operation in known.values()}
    for name in ("identity", "journal", "vote", "snapshot"):
        assert {("write", f"{name}.tmp"), ("sync", f"{name}.tmp"), ("rename", name)} <= kinds
    assert {("write", "journal"), ("sync", "journal"), ("truncate", "journal")} <= kinds
    assert ("sync_directory", "/raft/") in kinds


def test_script_is_the_same_every_time(known):
    assert points(seed=1) == known


def test_a_crash_at_any_kind_of_operation_breaks_no_promise(known):
    tally = Tally()
    tally.known.update(known.values())
    for kind in sorted(tally.known):
        places = [point for point, operation in known.items() if operation == kind]
        step = max(1, len(places) // _POINTS_PER_KIND)
        for number, point in enumerate(islice(places, 0, None, step)):
            crash_at(tally, 1, point, kind, LOSSES[number % len(LOSSES)])
    assert tally.examples == {}
    assert tally.lost == 0
    assert tally.acknowledged > 0
    assert tally.hit.keys() == tally.known.keys()


@pytest.mark.parametrize(
    "skipped",
    [
        ("sync", "journal"),
        ("sync", "journal.tmp"),
        ("sync", "vote.tmp"),
        ("sync", "snapshot.tmp"),
        ("sync_directory", "/raft/"),
    ],
    ids=" ".join,
)
def test_a_missing_sync_is_found(skipped):
    for position in range(150, 20, -4):
        for node in VOTERS:
            world = play(CrashWorld(1, (node, position), Loss.TORN, frozenset([skipped])))
            if world.broken() or world.lost():
                return
    pytest.fail("nobody noticed")


def places_of_the_joining_node() -> dict[Operation, tuple[int, int]]:
    """Return the last place of each kind of operation on the node that is formatted again."""
    (joining,) = play(CrashWorld(1), changing_members).watch.joined_at
    known = points(1, changing_members)
    return {kind: point for point, kind in known.items() if point[0] == joining}


def test_a_node_that_joins_survives_a_crash_at_any_kind_of_operation():
    tally, places = Tally(), places_of_the_joining_node()
    for number, (kind, point) in enumerate(places.items()):
        crash_at(tally, 1, point, kind, LOSSES[number % len(LOSSES)], changing_members)
    assert tally.examples == {}
    assert tally.hit.keys() == places.keys()
    assert {"identity", "snapshot", "journal", "vote"} <= {kind.file for kind in places}


def test_a_folder_that_becomes_non_voting_only_after_its_formatting_is_found():
    tally, kind = Tally(), Operation("sync_directory", "/", "directory._write_files")
    with non_voting_too_late():
        crash_at(tally, 1, places_of_the_joining_node()[kind], kind, Loss.NOTHING, changing_members)
    assert any("may vote before it has caught up" in found for found in tally.violations)


@pytest.mark.parametrize("bug", [snapshot_without_membership, snapshot_with_newest_membership])
def test_a_wrong_membership_in_a_snapshot_is_found(bug):
    with bug():
        world = play(CrashWorld(1), changing_members)
    assert any("another membership than its files" in found for found in world.broken())
