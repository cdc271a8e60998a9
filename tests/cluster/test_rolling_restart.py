"""A rolling restart of every process of a cluster, as in Kubernetes, does not affect clients."""

from pathlib import Path

import pytest

from tests.cluster.rolling_restart import roll

pytestmark = pytest.mark.full


def test_no_write_is_refused_or_lost_while_every_process_is_restarted(tmp_path: Path) -> None:
    outcome = roll(tmp_path, megabytes=60, per_second=100)
    assert outcome.restarted == 8
    assert outcome.acknowledged > 0
    assert (outcome.failed, outcome.lost, outcome.below_min_in_sync) == (0, 0, 0)
