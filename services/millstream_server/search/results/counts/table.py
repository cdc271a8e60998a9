"""The groups of a count, with all spellings of a value united."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import compress, filterfalse
from operator import itemgetter, ne

from millstream_server.search.language.series import digests_in
from millstream_server.search.results.counts.scanned_groups import ScannedGroups
from millstream_server.search.results.counts.steps import Pace, Steps, in_portions
from millstream_server.search.scan.counting.bulk import add_counts
from millstream_server.search.statistics.partial import StatisticsPlan
from millstream_server.search.terms.values import digest

#: The start of a time bucket, or 0 without an interval, and the result of ``series_of``.
Key = tuple[int, str]
#: The bucket of a series' total. It sorts after all times.
WHOLE_RANGE = 1 << 64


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

    def add(self, groups: ScannedGroups) -> Steps[None]:
        """Add lines to some groups."""
        keys = list(zip(groups.starts_ms, groups.series, strict=True))
        add_counts(self.counts, keys, groups.counts)
        columns = zip(self._columns, groups.spellings, groups.digests, strict=False)
        for column, spellings, digests in columns:
            column.add(spellings, digests, groups.counts)
        pace = Pace()
        for key, partial in zip(keys, groups.partials, strict=False):
            if pace.ends_step(self._add_partial(key, partial)):
                yield

    def _add_partial(self, key: Key, partial: bytes) -> int:
        """Return the size of the partials that had to be merged."""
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

    def merged(self, keys: Iterable[Key]) -> Steps[tuple[int, bytes]]:
        """Return the count and the partial statistics of some groups together."""
        count = 0
        total = self._plan.new()
        pace = Pace()
        for key in keys:
            count += self.counts[key]
            partial = self.partials.get(key, b"")
            if partial:
                total.merge(self._plan.decode(partial))
            if pace.ends_step(len(partial)):
                yield
        return count, total.encode() if self.partials else b""

    def add_series_totals(self) -> Steps[None]:
        """Give each series a group in the bucket ``WHOLE_RANGE``, as the last change."""
        keys_by_series = defaultdict(list)
        for keys in in_portions(self.counts):
            for key in keys:
                keys_by_series[key[1]].append(key)
            yield
        for series, keys in keys_by_series.items():
            count, partial = yield from self.merged(keys)
            self.counts[WHOLE_RANGE, series] = count
            if partial:
                self.partials[WHOLE_RANGE, series] = partial
            yield

    def choose_labels(self) -> Steps[None]:
        """Prepare ``labels`` for the groups that have been added so far."""
        for column in self._columns:
            yield from column.choose_labels()

    def labels(self, series: str) -> list[str]:
        """Return the most frequent spelling of each value of a series."""
        values = zip(self._columns, digests_in(series), strict=True)
        return [column.labels[value] for column, value in values]

    def group_tests(self) -> list[Callable[[str], bool]]:
        """Return a test for each field, which accepts the values that have a group. The tests work
        after ``choose_labels``, and a later ``keep`` does not change them."""
        return [column.has_group for column in self._columns]

    def keep(self, kept: Collection[str]) -> Steps[None]:
        """Remove all other series."""
        kept_keys: list[Key] = []
        for keys in in_portions(self.counts):
            kept_keys += compress(keys, map(kept.__contains__, map(itemgetter(1), keys)))
            yield
        self.counts = {key: self.counts[key] for key in kept_keys}
        self.partials = {key: self.partials[key] for key in kept_keys if key in self.partials}
        self._partial_bytes = sum(map(len, self.partials.values()))
        kept_values = list(map(digests_in, kept))
        for index, column in enumerate(self._columns):
            self._columns[index] = yield from column.only(set(map(itemgetter(index), kept_values)))


class _Column:
    """The values of one counted field."""

    def __init__(self) -> None:
        #: The most frequent spelling for the digest of each value.
        self.labels: dict[str, str] = {}
        #: The number of lines and the digest for each spelling.
        self.spellings: dict[str, int] = {}
        self.digests: dict[str, str] = {}
        self.size_bytes = 0

    def add(self, spellings: Sequence[str], digests: Sequence[str], counts: Sequence[int]) -> None:
        new = set(filterfalse(self.spellings.__contains__, spellings))
        self.size_bytes += len("".join(new).encode())
        self.digests.update(zip(spellings, digests, strict=True))
        add_counts(self.spellings, spellings, counts)

    def has_group(self, label: str) -> bool:
        return digest(label) in self.labels

    def only(self, kept_digests: Collection[str]) -> Steps["_Column"]:
        smaller = _Column()
        for spellings in in_portions(self.spellings):
            is_kept = map(kept_digests.__contains__, map(self.digests.__getitem__, spellings))
            kept = list(compress(spellings, is_kept))
            digests = list(map(self.digests.__getitem__, kept))
            smaller.add(kept, digests, list(map(self.spellings.__getitem__, kept)))
            yield
        return smaller

    def choose_labels(self) -> Steps[None]:
        counts = self.spellings
        for spellings in in_portions(counts):
            values = map(self.digests.__getitem__, spellings)
            labels = map(self.labels.setdefault, values, spellings)
            # Most values have only one spelling.
            for spelling in compress(spellings, map(ne, labels, spellings)):
                value = self.digests[spelling]
                label = self.labels[value]
                if (-counts[spelling], spelling) < (-counts[label], label):
                    self.labels[value] = spelling
            yield
