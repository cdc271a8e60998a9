"""Merges the counts and statistics of all chunks of a search, and selects the top series. No I/O.

If the groups outgrow the memory, the rest of the scan only ranks the series. A second scan then
counts the best *candidates* again, so that every returned group is complete. The top ten of a
million client addresses thus never need a million groups in memory.

The top of a plain count rarely changes after the first 50,000 series. So the groups of the
*favourites*, which are the best series at that point, stay complete during the ranking. The second
scan is needed only if another series may have overtaken them.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from itertools import repeat, starmap
from operator import itemgetter

from millstream.v1 import search_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import (
    SearchSpanRequest,
    SearchSpanResponse,
    ValueUsage,
)
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.results.counts.ranking import NO_SCORE, SeriesRanking, SeriesScorer
from millstream_server.search.results.counts.scanned_groups import ScannedGroups, portions_of
from millstream_server.search.results.counts.steps import (
    Pace,
    Steps,
    in_portions,
    sorted_in_steps,
)
from millstream_server.search.results.counts.table import WHOLE_RANGE, GroupTable
from millstream_server.search.scan.counting.bulk import add_counts
from millstream_server.search.statistics.names import in_words
from millstream_server.search.statistics.partial import plan_for
from millstream_server.search.statistics.usage import total_usage, usage_warnings
from millstream_server.search.terms.groups import group_condition, name_for
from millstream_server.search.terms.paired import paired_condition
from millstream_server.search.terms.values import EMPTY_TEXT

_GROUPS_MAX = 50_000
_GROUPS_PER_RESPONSE = 1000
_PROVISIONAL_GROUPS_MAX = 2000
_RESPONSE_BYTES_MAX = 1 << 20
_LABELS_PER_SCAN = 4000
_BUCKETS_PER_SCAN = 1000
_CACHED_VALUES = 256
# A result that must be cut has this many series, unless the client asks for another number.
_CUT_SERIES = 1000
# After a ranking that forgot series, these further candidates may still turn out to be better.
_SPARE_CANDIDATES = 200
_STATISTICS_MEMORY_FACTOR = 2
# A group in the table takes this many times the memory of a count in the ranking.
_RANKED_COUNTS_FACTOR = 3


class CountTotals:
    """The ``Aggregation`` of a count."""

    def __init__(self, counting: pb.SearchCounting, memory_bytes: int) -> None:
        self._counting = counting
        self._top = counting.top or _CUT_SERIES
        self._fields = [LineField(name) for name in counting.fields]
        self._plan = plan_for(*counting.statistics)
        self._scoring = SeriesScorer(counting)
        self._memory_bytes = memory_bytes * (_STATISTICS_MEMORY_FACTOR if self._plan.inputs else 1)
        self._table = GroupTable(len(self._fields), self._plan)
        self._line_warnings: set[str] = set()
        self._bucket_totals: Counter[int] = Counter()
        self._usages = [ValueUsage() for _ in self._plan.inputs]
        self._ranking: SeriesRanking | None = None
        # The series whose groups stay in the table during the ranking.
        self._favourites: set[str] = set()
        # The series of the second scan with their highest possible scores, best first.
        self._candidates: dict[str, float] = {}
        self._has_overlaps = False
        self._omitted_max = NO_SCORE
        self._total_series: int | None = None
        #: The lines that the first scan has counted so far.
        self.counted_hits = 0
        #: Set by ``pieces`` if the result omits series.
        self.cut: pb.SearchCut | None = None

    def ask(self, request: SearchSpanRequest) -> None:
        """Ask a scan for the groups and statistics that are still needed."""
        request.accepts_exact_labels = True
        asked = request.counts
        asked.counting.CopyFrom(self._counting)
        asked.series.extend(self._candidates)
        asked.groups_max = (
            _LABELS_PER_SCAN // len(self._fields) if self._fields else _BUCKETS_PER_SCAN
        )
        if self._ranking is not None:
            asked.counting.interval_ms = 0
            if self._scoring.is_count:
                asked.counting.ClearField("statistics")

    def add(self, response: SearchSpanResponse) -> Steps[None]:
        """Add the groups of a chunk. Raises ServiceError if there are too many."""
        result = response.counts
        self._line_warnings.update(result.warnings)
        self._has_overlaps |= bool(result.overlaps)
        # A ranking by a statistic has already seen the values of all series.
        if self._scoring.is_count or not self._candidates:
            for index, usage in enumerate(result.usages):
                self._usages[index] = total_usage([self._usages[index], usage])
        for groups in portions_of(result):
            yield from self._add_groups(groups)
            yield
            yield from self._limit_memory()
        if not self._candidates:
            self.counted_hits -= sum(result.overlaps.values())
        if self._has_table and (result.groups or result.excluded):
            self._bucket_totals.update(result.excluded)
            self._bucket_totals.subtract(result.overlaps)
            yield from self._limit_memory()

    @property
    def _has_table(self) -> bool:
        """False if the current scan only ranks the series."""
        return self._ranking is None or bool(self._favourites)

    def _add_groups(self, groups: ScannedGroups) -> Steps[None]:
        if not self._candidates:
            self.counted_hits += sum(groups.counts)
        if self._ranking is not None:
            yield from self._ranking.add(groups.series, groups.counts, groups.partials)
        if not self._has_table:
            return
        if self._counting.interval_ms:
            add_counts(self._bucket_totals, groups.starts_ms, groups.counts)
        else:
            self._bucket_totals[0] += sum(groups.counts)
        wanted = self._favourites or self._candidates
        if wanted:
            groups = groups.only(list(map(wanted.__contains__, groups.series)))
        yield from self._table.add(groups)

    @property
    def needs_second_scan(self) -> bool:
        """True if the same records must be added again, after ``begin_second_scan``."""
        if self._ranking is None:
            return False
        counts = sorted(self._table.counts.values(), reverse=True)
        if len(counts) < self._top:
            return True
        return counts[self._top - 1] <= self._ranking.count_bound_outside(self._favourites)

    def begin_second_scan(self) -> Steps[None]:
        """Choose the candidates."""
        ranking = self._ranking
        assert ranking is not None
        wanted = self._top if ranking.is_complete else self._top + _SPARE_CANDIDATES
        best = yield from ranking.best(wanted)
        series = [ranked.series for ranked in best[:wanted]]
        bounds = yield from ranking.bounds(series)
        self._candidates = dict(zip(series, bounds, strict=True))
        self._omitted_max = yield from ranking.bound_outside(self._candidates)
        self._total_series = len(ranking) if ranking.is_complete else None
        self._ranking = None
        self._drop_table()
        self._bucket_totals.clear()
        if self._scoring.is_count:
            self._usages = [ValueUsage() for _ in self._usages]

    def provisional_groups(self) -> list[pb.SearchCount]:
        """Return ``SearchResponse.provisional_counts``."""
        table = self._table
        is_ranked = self._ranking is not None or self._candidates
        if is_ranked or table.exceeds(_PROVISIONAL_GROUPS_MAX, self._memory_bytes):
            return []
        list(table.choose_labels())  # So few groups take a single step.
        tests = table.group_tests()
        return [
            pb.SearchCount(
                values=list(map(name_for, table.labels(series), tests)),
                bucket_start_ms=bucket_ms if self._counting.interval_ms else None,
                count=count,
            )
            for (bucket_ms, series), count in table.counts.items()
        ]

    def pieces(self) -> Iterator[list[pb.SearchCount] | None]:
        """Yield the sorted groups in lists that each fit into a response, and None after a step."""
        is_ranked = self._candidates or self._favourites
        group_tests = self._table.group_tests()
        has_buckets = self._counting.interval_ms > 0
        has_totals = self._counting.totals and has_buckets
        has_each_hit_once = self._table.counts and not (is_ranked or self._has_overlaps)
        overall = None
        if has_totals and self._fields and has_each_hit_once:
            overall = yield from self._overall()
        if self._counting.top or is_ranked:
            yield from self._keep_top()
        table = self._table
        if has_totals:
            yield from table.add_series_totals()
        scoring = self._scoring
        pace = Pace()
        groups = []
        yield from table.choose_labels()

        @lru_cache(_CACHED_VALUES)  # The same series recur in every time bucket.
        def names_and_labels(series: str) -> tuple[list[str], tuple[str, ...]]:
            labels = table.labels(series)
            return list(map(name_for, labels, group_tests)), tuple(labels)

        @lru_cache(_CACHED_VALUES)  # The same values recur in many series.
        def condition_of(column: int, label: str) -> str:
            field = self._fields[column]
            return group_condition(field, label, group_tests[column], knows_all=not is_ranked)

        for key, count in table.counts.items():
            partial = table.partials.get(key, b"")
            score = scoring.score(count, scoring.reduced(partial)) if partial else count
            names, labels = names_and_labels(key[1])
            groups.append((key[0], -score, names, labels, count, partial, key[1]))
            if pace.ends_step(len(partial)):
                yield None
        piece = []
        size_bytes = 0
        for bucket_ms, _, names, labels, count, partial, series in (
            yield from sorted_in_steps(groups)
        ):
            is_total = bucket_ms == WHOLE_RANGE
            group = pb.SearchCount(
                values=names,
                bucket_start_ms=bucket_ms if has_buckets and not is_total else None,
                count=count,
                condition=self._joined(list(starmap(condition_of, enumerate(labels))), labels),
                bucket_total=self.counted_hits if is_total else self._bucket_totals[bucket_ms],
                statistics=self._statistics(partial),
                series=series if self._counting.name_series else "",
                empty_texts=[at for at, label in enumerate(labels) if label == EMPTY_TEXT],
            )
            piece.append(group)
            size_bytes += group.ByteSize()
            if len(piece) >= _GROUPS_PER_RESPONSE or size_bytes >= _RESPONSE_BYTES_MAX:
                yield piece
                piece = []
                size_bytes = 0
            elif pace.ends_step(len(partial) * len(self._plan.statistics)):
                yield None
        if overall is not None:
            piece.append(overall)
        if piece:
            yield piece

    def _overall(self) -> Steps[pb.SearchCount]:
        """Return the group of all hits. Each must be in exactly one group of the table."""
        count, partial = yield from self._table.merged(self._table.counts)
        return pb.SearchCount(count=count, bucket_total=count, statistics=self._statistics(partial))

    def _statistics(self, partial: bytes) -> list[pb.SearchStatistic]:
        return self._plan.results(self._plan.decode(partial)) if partial else []

    def _joined(self, terms: list[str], labels: Sequence[str]) -> str:
        """Pairing makes a difference only for a line that belongs to several groups."""
        if not self._has_overlaps:
            return " ".join(terms)
        return paired_condition(self._counting.fields, terms, labels, self._plan.fields)

    def warnings(self, explained: Collection[str]) -> Iterator[str]:
        """Yield the warnings about the result. The ``explained`` fields are known to be absent."""
        if self._table.counts:
            yield from dict.fromkeys(usage_warnings(self._plan, self._usages, explained))
        yield from sorted(self._line_warnings)
        cut = self.cut
        if cut and not (cut.ranking_is_exact and cut.returned_series == self._counting.top):
            yield cut.message

    def _limit_memory(self) -> Steps[None]:
        candidates = self._candidates
        may_cut = self._fields and (self._counting.top or self._counting.allow_cut)
        if self._ranking is None and len(self._bucket_totals) > _GROUPS_MAX:
            raise _too_many_groups()
        while self._table.exceeds(_GROUPS_MAX, self._memory_bytes):
            if not may_cut or len(candidates) == 1:
                raise _too_many_groups()
            if candidates:
                for _ in range(1 + len(candidates) // 8):
                    self._omitted_max = max(self._omitted_max, candidates.popitem()[1])
                yield from self._table.keep(candidates)
            elif self._favourites:
                self._drop_table()
            else:
                yield from self._begin_ranking()
        if self._ranking is not None:
            factor = _RANKED_COUNTS_FACTOR if self._scoring.is_count else 1
            yield from self._ranking.shrink(factor * _GROUPS_MAX, self._memory_bytes)

    def _begin_ranking(self) -> Steps[None]:
        self._ranking = yield from self._rank_table()
        # The scans of a ranking omit the buckets and the statistics, which favourites would need.
        if self._counting.interval_ms or self._counting.statistics:
            self._drop_table()
            return
        wanted = self._top + _SPARE_CANDIDATES
        best = yield from self._ranking.best(wanted)
        self._favourites = {ranked.series for ranked in best[:wanted]}
        yield from self._table.keep(self._favourites)

    def _drop_table(self) -> None:
        self._table = GroupTable(len(self._fields), self._plan)
        self._favourites = set()

    def _rank_table(self) -> Steps[SeriesRanking]:
        ranking = SeriesRanking(self._scoring)
        table = self._table
        for keys in in_portions(table.counts):
            counts = list(map(table.counts.__getitem__, keys))
            partials = list(map(table.partials.get, keys, repeat(b""))) if table.partials else []
            yield from ranking.add(list(map(itemgetter(1), keys)), counts, partials)
            yield
        return ranking

    def _keep_top(self) -> Steps[None]:
        if self._ranking is not None:  # The favourites have won.
            self._omitted_max = self._ranking.count_bound_outside(self._favourites)
            self._total_series = len(self._ranking) if self._ranking.is_complete else None
        ranking = yield from self._rank_table()
        pace = Pace()
        labelled = []
        group_tests = self._table.group_tests()
        yield from self._table.choose_labels()
        for negated_score, series in (yield from ranking.best(self._top + 1)):
            names = list(map(name_for, self._table.labels(series), group_tests))
            labelled.append((negated_score, names, series))
            if pace.ends_step():
                yield
        ranked = yield from sorted_in_steps(labelled)
        top = ranked[: self._top]
        total = self._total_series if self._candidates or self._favourites else len(ranking)
        if len(top) == total:
            return
        omitted_max = self._omitted_max
        if len(top) < len(ranked):
            omitted_max = max(omitted_max, -ranked[len(top)][0])
        self.cut = cut = pb.SearchCut(
            returned_series=len(top),
            total_series=total,
            ranking_is_exact=not top or omitted_max <= -top[-1][0],
            omitted_max=None if omitted_max == NO_SCORE else omitted_max,
        )
        cut.message = _cut_message(
            cut, self._scoring.name, is_forced=len(top) != self._counting.top
        )
        yield from self._table.keep({series for _, _, series in top})


def _cut_message(cut: pb.SearchCut, scored_by: str, *, is_forced: bool) -> str:
    """Return ``SearchCut.message``. A forced cut has fewer series than the client asked for."""
    total = f" of {cut.total_series:,}" if cut.HasField("total_series") else " of many"
    top = f"the top {cut.returned_series:,}{total} by {in_words(scored_by)}"
    text = f"These are {top}."
    if is_forced:
        text = f"The result was cut to {top}, because all groups do not fit into memory."
    if not cut.ranking_is_exact:
        text += (
            " There were too many groups to rank them exactly: an omitted group may reach "
            f"{cut.omitted_max:,.15g}."
        )
    if is_forced or not cut.ranking_is_exact:
        text += " This does not affect the figures shown. To avoid it, narrow the search."
    return text


def _too_many_groups() -> ServiceError:
    return ServiceError(
        Reason.REQUEST_TOO_LARGE,
        f"count: there are too many groups (the limit is {_GROUPS_MAX}, or fewer with long values "
        "or statistics); ask only for the top values, or use a longer interval, a shorter time "
        "range or a narrower query",
    )
