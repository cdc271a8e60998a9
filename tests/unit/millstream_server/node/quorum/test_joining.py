"""A metadata node that starts late retries until it may join or is rejected."""

from collections.abc import Mapping

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import RecoveryPoint, VoterReport
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import DataFolderError, FolderIdentity
from millstream_server.node.quorum.joining import join_late
from millstream_server.runtime.network.channels import Dial

GOOD = VoterReport("c", 1, 5, 20, 21, frozenset((1, 2)), unseen=frozenset((3,)))
CONFIG = load_config(
    None,
    {},
    {
        "node.id": 3,
        "process.roles": "metadata",
        "cluster.id": "c",
        "controller.quorum.voters": "1@h:1,2@h:2,3@h:3",
    },
).config


class Others:
    """Metadata nodes that reject some commits at first, and return these reports in order. The last
    report is repeated."""

    def __init__(self, *reports: Mapping[int, VoterReport], refusals: int = 0) -> None:
        self._reports = list(reports)
        self._refusals = refusals
        self.asked: list[str] = []

    async def commit(self, voters: Mapping[int, str], dial: Dial) -> bool:
        assert voters == {1: "h:1", 2: "h:2"}
        self.asked.append("commit")
        self._refusals -= 1
        return self._refusals < 0

    async def report(self, voters: Mapping[int, str], dial: Dial) -> Mapping[int, VoterReport]:
        self.asked.append("report")
        return self._reports.pop(0) if len(self._reports) > 1 else self._reports[0]


async def join(others: Others, retry_s: float = 5.0) -> RecoveryPoint:
    identity = FolderIdentity("c", 3)
    return await join_late(CONFIG, identity, others.commit, others.report, retry_s=retry_s)


async def test_reports_count_only_after_an_entry_was_committed() -> None:
    others = Others({1: GOOD, 2: GOOD}, refusals=1)
    assert await join(others) == RecoveryPoint(leader_id=1, term=5, index=21)
    assert others.asked == ["commit", "report"] * 2


async def test_waits_for_a_voter_that_restarts() -> None:
    await join(Others({1: GOOD}, {1: GOOD, 2: GOOD}))


async def test_a_lost_disk_is_refused_at_once() -> None:
    others = Others({1: GOOD, 2: replace(GOOD, unseen=frozenset())}, refusals=9)
    with pytest.raises(DataFolderError, match=r"node 2 already has a log .*--replace-lost-disk"):
        await join(others)
    assert others.asked == ["commit", "report"]


@pytest.mark.parametrize(
    ("others", "reason"),
    [
        (Others({1: GOOD}), "node 2 does not respond"),
        (
            Others({1: GOOD, 2: GOOD}, refusals=9),
            "the metadata nodes have no leader with a majority",
        ),
    ],
)
async def test_the_error_says_what_is_missing(others: Others, reason: str) -> None:
    with pytest.raises(DataFolderError, match=f"cannot join them now: .*{reason}"):
        await join(others, retry_s=0)
