"""The base class of faults. A fault is injected, lasts for some time, and is then healed."""

from abc import ABC, abstractmethod
from random import Random

from tools.campaigns.faults.world import World


class NotPossibleNow(Exception):
    """The fault currently has no suitable target."""


class Fault(ABC):
    """One injection of a fault. All its random choices come from its own generator."""

    def __init__(self, world: World, random: Random) -> None:
        self.world = world
        self.random = random

    @abstractmethod
    def begin(self) -> tuple[str, float]:
        """Inject the fault, and return its description and its duration in seconds. Raises
        NotPossibleNow."""

    @abstractmethod
    def heal(self) -> bool:
        """Heal the fault. Return False if healing is still in progress, to be called again
        later."""

    def choose(self, *roles: str) -> str:
        """Return a random running node that no other fault holds. Raises NotPossibleNow."""
        free = self.world.free(*roles)
        if not free:
            raise NotPossibleNow(f"no {' or '.join(roles) or 'node'} is free")
        return self.random.choice(free)

    def hold(self, *names: str) -> None:
        """Reserve these processes, so that no other fault touches them."""
        for name in names:
            self.world.hold(name, type(self).__name__)
