"""Measures how long records have waited. Times are monotonic."""

_MARKS_MAX = 64


class ArrivalTimes:
    """Remembers when a growing end offset passed the records that are not archived yet."""

    __slots__ = ("_marks",)

    def __init__(self) -> None:
        # Pairs of an end offset, and the time since which the records just below it have waited.
        self._marks: list[tuple[int, int]] = []

    def observe(self, archived_end: int, end_offset: int, now_ms: int) -> None:
        """Record that the records between two offsets are waiting."""
        marks = self._marks
        while marks and marks[0][0] <= archived_end:
            del marks[0]
        if end_offset > (marks[-1][0] if marks else archived_end):
            marks.append((end_offset, now_ms))
        if len(marks) > _MARKS_MAX:  # Join the closest marks, which overestimates an age slightly.
            at = min(range(len(marks) - 2), key=lambda at: marks[at + 2][1] - marks[at][1])
            marks[at : at + 2] = [(marks[at + 1][0], marks[at][1])]

    def age_ms(self, now_ms: int) -> int:
        """Return how long the oldest record has waited, or 0 if there is none."""
        return now_ms - self._marks[0][1] if self._marks else 0
