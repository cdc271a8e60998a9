"""The order in which the played StatefulSet controller creates and replaces pods."""

import pytest

from tests.cluster.kubelet.controller import PodStatus, to_create, to_replace

NEW, STUCK, OLD = PodStatus(True), PodStatus(False), PodStatus(True, is_updated=False)


def test_only_parallel_creates_a_pod_above_an_unready_one():
    assert to_create([STUCK, NEW, None], parallel=False) == []
    assert to_create([NEW, None, None], parallel=False) == [1]
    assert to_create([STUCK, None, None], parallel=True) == [1, 2]


@pytest.mark.parametrize(
    ("pods", "ordered", "parallel"),
    [([OLD, OLD, NEW], 1, 1), ([STUCK, OLD, NEW], None, 1), ([OLD, OLD, STUCK], None, None)],
)
def test_a_parallel_update_waits_only_for_higher_pods(pods, ordered, parallel):
    assert to_replace(pods, parallel=False) == ordered
    assert to_replace(pods, parallel=True) == parallel
