"""Limits how often a check of the application's loops takes a pass over all objects."""

from dataclasses import dataclass

_FIRST_CHECKS = 8


@dataclass(slots=True)
class CostlyCheck:
    """Schedules a check. A program keeps its structure, so until the check finds something, it runs
    only on the first occasions, and then at doubling intervals."""

    has_found: bool = False
    _occasions: int = 0

    def should_run(self) -> bool:
        """Count an occasion, and return True if the check is due."""
        self._occasions += 1
        count = self._occasions
        return self.has_found or count <= _FIRST_CHECKS or count.bit_count() == 1
