"""Faults of the archive, and a deposed leader that can still reach it (F22, F23)."""

import time

from tools.campaigns.faults.fault import Fault, NotPossibleNow
from tools.campaigns.faults.links import LinkRule
from tools.campaigns.faults.world import FSYNC

_CUT_S = 15.0
_RULES = (
    {"down": True},
    {"delay_ms": 300},
    {"delay_ms": 5_000},
    {"fail": 0.7},
    {"lose_response": 1.0},
    {"lose_response": 0.3, "fail": 0.3, "delay_ms": 30},
)


class UnreliableArchive(Fault):
    """F22: the archive is down or slow, fails, or loses responses, for one broker or all."""

    def begin(self) -> tuple[str, float]:
        """Disturb the requests for 3 to 20 s, while a new consumer reads from the beginning."""
        names = self.random.sample(self.world.nodes("broker"), self.random.choice((1, 3)))
        rule = self.random.choice(_RULES)
        self.disturb(names, rule)
        self.world.read_again()
        return f"the archive has {rule} for {', '.join(names)}", self.random.uniform(3, 20)

    def disturb(self, names: list[str], rule: dict[str, float]) -> None:
        """Set attributes of the brokers' proxies. If faults overlap, the last change wins."""
        self._names, self._rule = names, rule
        self._before = self.world.archive.requests(names)
        self._set(rule)

    def _set(self, rule: dict[str, float]) -> None:
        for name in self._names:
            vars(self.world.archive.proxies[name]).update(rule)

    def heal(self) -> bool:
        """Forward all requests again, and count those that arrived during the fault."""
        self._set(dict.fromkeys(self._rule, 0))
        requests = self.world.archive.requests(self._names) - self._before
        for attribute in self._rule:
            self.world.counts[f"archive-requests-with-{attribute}"] += requests.total()
        return True


class DeposedUploader(UnreliableArchive):
    """F23: a leader is cut off from the cluster, and its slow uploads outlast its leadership."""

    def begin(self) -> tuple[str, float]:
        """Slow down the uploads for 4 s, so that some are in flight when the links are cut."""
        leader = self.world.leader((FSYNC, self.random.randrange(self.world.topics[FSYNC])))
        if leader is None:
            raise NotPossibleNow("the partition has no leader")
        self.disturb([leader], {"delay_ms": 2_000})
        self._cut_until_s: float | None = None
        return f"{leader} uploads slowly, and is then cut off from all nodes", 4.0

    def heal(self) -> bool:
        """Cut the links for longer than a failover, and count the uploads in that time."""
        world, (leader,) = self.world, self._names
        if self._cut_until_s is None:
            self._cut_until_s = time.monotonic() + _CUT_S
            world.note_loss("isolated", leader)
            links = [link for node in world.nodes() for link in ((leader, node), (node, leader))]
            world.set_rules(self, dict.fromkeys(links, LinkRule(cut=True)))
            self._puts_before_cut = world.archive.requests([leader])["PUT"]
        if time.monotonic() < self._cut_until_s and not world.ending:
            return False
        puts = world.archive.requests([leader])["PUT"] - self._puts_before_cut
        world.counts["uploads-of-isolated-leaders"] += puts
        world.drop_rules(self)
        return super().heal()
