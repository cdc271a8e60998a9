"""Reads public samples of many log formats, and compares the times and levels with the samples' own
annotations.

FAIL2BAN, LNAV, CROWDSEC and LOGHUB name checkouts of fail2ban/fail2ban, tstack/lnav,
crowdsecurity/hub and logpai/loghub on GitHub. Each line is read as ``ship`` reads a file that has
only this line, and that was modified a day after it. Times are compared to the second.

A format is *right* if all of its lines are. It is *wrong* if any line gets another value than the
annotated one, and otherwise *missing*. A program that several sources have counts once for each.
The formats whose annotated times are *disputed* count as failures in ``strict_share``, and are left
out of ``share``.
"""

import os
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path

from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, shown_level
from tools.campaigns.format_samples import SOURCES, Sample, level_class
from tools.figures import print_result, progress

FORMATS_MIN = 100
SHARE_MIN = 0.95
# From the best to the worst.
_VERDICTS = ("right", "disputed", "missing", "wrong")
#: The formats in which another time than the annotated one is right. This list is model-labelled.
DISPUTED = {
    "3proxy": "the annotation ignores the line's offset",
    "bitwarden-logs": "the annotation ignores the line's offset",
    "cowrie": "the annotation ignores the line's Z",
    "fortinet-vpn-bf": "the annotation ignores the line's offset",
    "jellyfin-logs": "the annotation ignores the line's offset",
    "apache-botsearch": "one annotation has another year than its line",
    "selinux-ssh": "some annotations are an hour after the line's seconds since 1970",
    "dovecot": "the annotation ignores the ten seconds by which TAI64N is ahead",
    "aws-alb-logs": "the annotation is the start of the request, not the time of the line",
    "envoy-logs": "the annotation is the start of the request, not the time of the wrapper",
    "fastly-logs": "the annotation is the start of the request, not the time of the wrapper",
    "unifi-cef": "a syslog header has a local time, and the test does not state the zone",
}


def read_time(sample: Sample, modified: datetime) -> datetime | None:
    """Return the timestamp of a sample's record, or None if the reader finds no time."""
    reader = EntryReader(sample.zone)
    modified_ms = int(modified.timestamp()) * 1000
    entries = reader.feed(f"{sample.text}\n".encode(), modified_ms) + reader.finish(modified_ms)
    if not reader.timed_count:
        return None
    return datetime.fromtimestamp(entries[0].timestamp_ms // 1000, UTC)


def judge(sample: Sample) -> str:
    """Return the verdict on a line, and report each difference."""
    pairs: list[tuple[object, object]] = []
    if sample.time:
        time = sample.time.astimezone(UTC).replace(microsecond=0)
        pairs.append((read_time(sample, time + timedelta(days=1)), time))
    if sample.level:
        line = ParsedLine("logs", None, sample.text.encode(), ())
        pairs.append((level_class(shown_level(LEVEL.read(line))), sample.level))
    verdicts = ["right"]
    for found, expected in pairs:
        if found != expected:
            verdicts.append(_verdict_on_difference(sample, found))
            progress(f"{sample.format}: {found} instead of {expected} in {sample.text[:300]!r}")
    return _worst(verdicts)


def _verdict_on_difference(sample: Sample, found: object) -> str:
    if found is None:
        return "missing"
    return "disputed" if isinstance(found, datetime) and sample.format in DISPUTED else "wrong"


def _worst(verdicts: Iterable[str]) -> str:
    return max(verdicts, key=_VERDICTS.index)


def formats_by_verdict(samples: Iterable[Sample]) -> dict[str, list[str]]:
    """Return the names of the formats that have each verdict."""
    verdicts = defaultdict(set)
    for sample in samples:
        if sample.time or sample.level:
            verdicts[sample.format].add(judge(sample))
    return {
        verdict: [name for name in verdicts if _worst(verdicts[name]) == verdict]
        for verdict in _VERDICTS
    }


def main() -> int:
    checkouts = {source: Path(os.environ[source]) for source in SOURCES if os.environ.get(source)}
    if not checkouts:
        sys.exit(f"Set at least one of {', '.join(SOURCES)} to the path of a checkout")
    results = {}
    totals: Counter[str] = Counter()
    for source, checkout in checkouts.items():
        formats = formats_by_verdict(SOURCES[source](checkout) if checkout.is_dir() else ())
        if not any(formats.values()):
            sys.exit(f"{source} must name a checkout, but {checkout} has no samples")
        totals.update({verdict: len(names) for verdict, names in formats.items()})
        results[source.lower()] = {**formats, "right": len(formats["right"])}
    share = totals["right"] / (totals.total() - totals["disputed"])
    print_result(
        {
            "sources": results,
            "formats": totals.total(),
            **totals,
            "share": round(share, 3),
            "strict_share": round(totals["right"] / totals.total(), 3),
        }
    )
    return 0 if totals.total() >= FORMATS_MIN and share >= SHARE_MIN and not totals["wrong"] else 1


if __name__ == "__main__":
    sys.exit(main())
