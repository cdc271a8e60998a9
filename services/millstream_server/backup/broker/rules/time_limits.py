"""Adapts the time limits of a cut to the speed of the cluster.

Commits wait while a final cut is taken, so its limits should be short. But if they were fixed, a
cluster with slow disks, links or processors would miss them in every attempt, and take no backup.
"""

# Both factors are arbitrary. The limit shrinks slowly, so that one quick step does not reset it.
_HEADROOM = 2
_SHRINKAGE = 0.8


class AdaptiveLimit:
    """A time limit of about twice the recent durations of a step, within bounds."""

    def __init__(self, ms_min: int, ms_max: int) -> None:
        self._ms_min = ms_min
        self.ms_max = ms_max
        #: The current limit.
        self.ms = ms_min

    def note(self, duration_ms: int) -> None:
        """Adapt the limit to the latest duration."""
        wanted_ms = max(_HEADROOM * duration_ms, int(_SHRINKAGE * self.ms))
        self.ms = max(self._ms_min, min(wanted_ms, self.ms_max))
