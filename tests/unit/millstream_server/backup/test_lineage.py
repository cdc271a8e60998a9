"""Choosing among the backups of an original and of the clusters restored from it."""

import pytest

from millstream_server.backup.lineage import BackupCandidate, default_choice, newer_descendant

ORIGINAL = BackupCandidate("a/1", 10, 0, 1)
CHILD = BackupCandidate("b/1", 20, 0, 1, parent_root="a/1", parent_cut_ms=10)
GRANDCHILD = BackupCandidate("c/1", 30, 0, 1, parent_root="b/1", parent_cut_ms=20)


def test_the_last_of_a_chain_of_restores_is_the_default():
    assert default_choice([ORIGINAL, GRANDCHILD, CHILD]) == GRANDCHILD
    assert newer_descendant(ORIGINAL, [GRANDCHILD, CHILD]) == GRANDCHILD


@pytest.mark.parametrize(
    "backups",
    [
        pytest.param([ORIGINAL._replace(cut_ms=11), CHILD], id="continued"),
        pytest.param([ORIGINAL, CHILD._replace(is_incomplete=True)], id="incomplete"),
        pytest.param([ORIGINAL, CHILD, CHILD._replace(root="d/1")], id="siblings"),
        pytest.param([ORIGINAL, GRANDCHILD], id="unrelated"),
    ],
)
def test_rival_backups_have_no_default(backups):
    assert default_choice(backups) is None


def test_an_original_that_outlives_a_drill_is_not_superseded():
    assert newer_descendant(ORIGINAL._replace(cut_ms=21), [CHILD]) is None
