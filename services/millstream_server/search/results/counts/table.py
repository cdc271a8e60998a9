"""The groups of a count, with all spellings of a value united."""

from collections.abc import Collection, Sequence

from millstream_server.search.language.series import digests_in
from millstream_server.search.language.values import digest
from millstream_server.search.results.counts.steps import Pace, Steps
from millstream_server.search.statistics.partial import StatisticsPlan

#: The start of a time bucket, and the result of ``series_of``.
Key = tuple[int | None, str]


class GroupTable:
    """The count and the partial statistics of each group."""

    def __init__(self, field_count: int, plan: StatisticsPlan) -> None:
        self._columns = [_Column() for _ in range(field_count)]
        self._plan = plan
        self.counts: dict[Key, int] = {}
        #: They stay encoded, which saves memory and makes their size known.
        self.partials: dict[Key, bytes] = {}
        self._partial_bytes = 0

    def exceeds(self, groups_max: int, memory_bytes: int) -> bool:
        """True if there are too many groups or spellings, or if they are too large."""
        groups = max([len(self.counts), *(len(column.spellings) for column in self._columns)])
        size_bytes = self._partial_bytes + sum(column.size_bytes for column in self._columns)
        return groups > groups_max or size_bytes > memory_bytes

    def add(self, key: Key, spellings: Sequence[str], count: int, partial: bytes) -> int:
        """Add lines to a group, and return the size of the partials that had to be merged."""
        self.counts[key] = self.counts.get(key, 0) + count
        for column, value, text in zip(self._columns, digests_in(key[1]), spellings, strict=True):
            column.add(value, text, count)
        if not partial:
            return 0
        merged_bytes = 0
        earlier = self.partials.get(key, b"")
        if earlier:
            merged = self._plan.decode(earlier)
            merged.merge(self._plan.decode(partial))
            merged_bytes = len(earlier) + len(partial)
            partial = merged.encode()
        self.partials[key] = partial
        self._partial_bytes += len(partial) - len(earlier)
        return merged_bytes

    def labels(self, series: str) -> list[str]:
        """Return the most frequent spelling of each value of a series."""
        values = zip(self._columns, digests_in(series), strict=True)
        return [column.labels[value] for column, value in values]

    def keep(self, kept: Collection[str]) -> Steps[None]:
        """Remove all other series."""
        pace = Pace()
        for key in list(self.counts):
            if key[1] not in kept:
                self.counts.pop(key)
                self._partial_bytes -= len(self.partials.pop(key, b""))
            if pace.ends_step():
                yield
        for index, column in enumerate(self._columns):
            values = {digests_in(series)[index] for series in kept}
            self._columns[index] = smaller = _Column()
            for spelling, count in column.spellings.items():
                value = digest(spelling)
                if value in values:
                    smaller.add(value, spelling, count)
                if pace.ends_step():
                    yield


class _Column:
    """The values of one counted field."""

    def __init__(self) -> None:
        #: The most frequent spelling for the digest of each value.
        self.labels: dict[str, str] = {}
        self.spellings: dict[str, int] = {}
        self.size_bytes = 0

    def add(self, value: str, spelling: str, count: int) -> None:
        spellings = self.spellings
        if spelling not in spellings:
            self.size_bytes += len(spelling.encode())
        spellings[spelling] = spellings.get(spelling, 0) + count
        label = self.labels.setdefault(value, spelling)
        if label != spelling and (-spellings[spelling], spelling) < (-spellings[label], label):
            self.labels[value] = spelling
