"""Checks of single Kafka responses that the history of sends and polls cannot express."""

from collections.abc import Callable, Collection

from tests.simulation.world.group_history import Place


class Findings:
    """Shared by all Kafka clients of a schedule."""

    def __init__(self, highest_watermark: Callable[[Place], int]) -> None:
        """``highest_watermark`` returns the highest one that any replica has ever had."""
        self._highest_watermark = highest_watermark
        self._found: list[tuple[str, Place | None, str]] = []
        self._epochs: dict[tuple[Place, int], int] = {}

    def check_committed(self, name: str, place: Place, end_offset: int) -> None:
        """A response implies that all offsets below ``end_offset`` are committed (invariants 11 and
        18). The replicas themselves are asked, since the response's high watermark may be wrong."""
        watermark = self._highest_watermark(place)
        if end_offset > watermark:
            self.note(name, f"{place}: offset {end_offset}, but the high watermark is {watermark}")

    def check_epoch(self, place: Place, offset: int, epoch: int) -> None:
        """A record keeps its leader epoch, also through compaction (invariant 16)."""
        known = self._epochs.setdefault((place, offset), epoch)
        if known != epoch:
            text = f"offset {offset} had leader epoch {known}, and now has {epoch}"
            self.note_unless_lost("epoch-changed", place, text)

    def note(self, name: str, text: str) -> None:
        """Record a violation."""
        self._found.append((name, None, text))

    def note_unless_lost(self, name: str, place: Place, text: str) -> None:
        """Record a violation that is excused if the partition was allowed to lose records."""
        self._found.append((name, place, f"{place}: {text}"))

    def violations(self, lossy: Collection[Place]) -> list[tuple[str, str]]:
        """Names and descriptions, given the partitions that were allowed to lose records."""
        return [(name, text) for name, place, text in self._found if place not in lossy]
