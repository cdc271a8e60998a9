"""``make campaign NAME=loghub``: ships the samples of github.com/logpai/loghub, and searches them.

LOGHUB names a checkout. Every line must be stored, and random words must find the records that
``grep -i`` finds. Each line's level and time are compared with the sample's structured CSV file.
The patterns of its column ``Content`` are compared with the events that loghub's authors labelled.
"""

import csv
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from millstream import Producer, SearchHit, search, search_patterns
from tests.cluster.embedded_node import EmbeddedNode
from tools.figures import integer, print_result, progress, selection


class Columns(NamedTuple):
    """How to read a sample's CSV file."""

    time: str
    #: For ``strptime``. None stands for seconds since 1970.
    notation: str | None
    has_level: bool = True
    #: The sample is in a documented format, so it must reach ``SHARE_MIN``.
    is_supported: bool = True


SHARE_MIN = 0.99
SAMPLES = {
    "Android": Columns("Date Time", "%m-%d %H:%M:%S.%f"),
    "Apache": Columns("Time", "%a %b %d %H:%M:%S %Y"),
    "BGL": Columns("Time", "%Y-%m-%d-%H.%M.%S.%f"),
    "Hadoop": Columns("Date Time", "%Y-%m-%d %H:%M:%S,%f"),
    "HDFS": Columns("Date Time", "%y%m%d %H%M%S"),
    "HealthApp": Columns("Time", "%Y%m%d-%H:%M:%S:%f", has_level=False),
    "HPC": Columns("Time", None, has_level=False, is_supported=False),
    # Its column "Level" holds the host.
    "Linux": Columns("Month Date Time", "%b %d %H:%M:%S", has_level=False),
    "Mac": Columns("Month Date Time", "%b %d %H:%M:%S", has_level=False),
    "OpenSSH": Columns("Date Day Time", "%b %d %H:%M:%S", has_level=False),
    "OpenStack": Columns("Date Time", "%Y-%m-%d %H:%M:%S.%f"),
    "Proxifier": Columns("Time", "%m.%d %H:%M:%S", has_level=False),
    "Spark": Columns("Date Time", "%y/%m/%d %H:%M:%S"),
    "Thunderbird": Columns("Timestamp", None, has_level=False, is_supported=False),
    "Windows": Columns("Date Time", "%Y-%m-%d %H:%M:%S"),
    "Zookeeper": Columns("Date Time", "%Y-%m-%d %H:%M:%S,%f"),
}
GROUPING_MIN = 0.75
#: Drain's grouping accuracy with settings for each sample, from the README of logparser/Drain in
#: github.com/logpai/logparser.
DRAIN = {
    "Android": 0.911,
    "Apache": 1.0,
    "BGL": 0.9625,
    "Hadoop": 0.9475,
    "HDFS": 0.9975,
    "HealthApp": 0.78,
    "HPC": 0.887,
    "Linux": 0.69,
    "Mac": 0.7865,
    "OpenSSH": 0.7875,
    "OpenStack": 0.7325,
    "Proxifier": 0.5265,
    "Spark": 0.92,
    "Thunderbird": 0.955,
    "Windows": 0.997,
    "Zookeeper": 0.9665,
}
_USUAL_NAMES = {
    "V": "TRACE",
    "D": "DEBUG",
    "I": "INFO",
    "W": "WARNING",
    "E": "ERROR",
    "WARN": "WARNING",
    "SEVERE": "ERROR",
    "FATAL": "CRITICAL",
}


def time_of(row: dict[str, str], columns: Columns, year: int) -> datetime:
    """Return the time of a row. ``year`` applies if the row has none."""
    text, notation = " ".join(row[name] for name in columns.time.split()), columns.notation
    if notation is None:
        return datetime.fromtimestamp(int(text), UTC)
    if notation.endswith(":%f"):  # a count of milliseconds, without leading zeros
        text = re.sub(r"\d+$", lambda count: count[0].zfill(3), text)
    if "%y" not in notation.lower():
        text, notation = f"{year} {text}", f"%Y {notation}"
    return datetime.strptime(text, notation).replace(tzinfo=UTC)


def has_time(hit: SearchHit, row: dict[str, str], columns: Columns) -> bool:
    """True if a record's timestamp is the row's time, to the millisecond."""
    expected = time_of(row, columns, datetime.fromtimestamp(hit.timestamp_ms / 1000, UTC).year)
    return hit.timestamp_ms == int(expected.timestamp()) * 1000 + expected.microsecond // 1000


def grep(word: str, path: Path) -> list[int]:
    """Return the indexes of the lines that contain a word."""
    found = subprocess.run(["grep", "-ainF", "--", word, path], capture_output=True, check=False)
    return [int(line.partition(b":")[0]) - 1 for line in found.stdout.splitlines()]


def judge(name: str, path: Path, address: str, rng: random.Random) -> dict[str, Any]:
    """Compare the topic of a sample with its files."""

    def offsets(query: str) -> set[int]:
        return {
            hit.offset for hit in search(name, query, interpret=False, bootstrap_servers=address)
        }

    hits = sorted(search(name, bootstrap_servers=address), key=lambda hit: hit.offset)
    text = path.read_text(encoding="utf-8")
    stored = [line for hit in hits for line in hit.text.splitlines()]
    if stored != text.splitlines():
        return {"lines": len(stored), "intact": False, "passed": False}
    hit_of_line = [hit for hit in hits for _ in hit.text.splitlines()]
    with open(f"{path}_structured.csv", encoding="utf-8", newline="") as file:
        pairs = list(zip(hit_of_line, csv.DictReader(file), strict=True))

    # The whole name of the service, the host or the file finds every line.
    headers = {value.decode().lower() for _, value in hits[0].headers}
    words = sorted(
        word for word in set(re.findall(r"[\w./:-]{3,}", text)) if word.lower() not in headers
    )
    wrong_words = [
        word
        for word in ("error", "fail", *rng.choices(words, k=integer("WORDS", 20)))
        if offsets(f'"{word.swapcase()}"')
        != {hit_of_line[index].offset for index in grep(word, path)}
    ]

    columns = SAMPLES[name]
    shares = {"time": sum(has_time(hit, row, columns) for hit, row in pairs) / len(pairs)}
    if columns.has_level:
        levels = [_USUAL_NAMES.get(row["Level"], row["Level"].upper()) for _, row in pairs]
        found = {level: offsets(f"level={level}") for level in set(levels)}
        shares["level"] = sum(
            hit.core_fields().level == level and hit.offset in found[level]
            for hit, level in zip(hit_of_line, levels, strict=True)
        ) / len(pairs)
    passed = not wrong_words and (not columns.is_supported or min(shares.values()) >= SHARE_MIN)
    return {
        "lines": len(stored),
        "intact": True,
        "wrong_words": wrong_words,
        **shares,
        "passed": passed,
    }


def judge_patterns(name: str, path: Path, address: str) -> dict[str, Any]:
    """Return the grouping accuracy: the share of the lines whose pattern has exactly the lines of
    their event. The patterns' queries must find each line once."""
    topic, events = f"{name}.content", defaultdict(set)
    with (
        open(f"{path}_structured.csv", encoding="utf-8", newline="") as file,
        Producer(bootstrap_servers=address) as producer,
    ):
        rows = list(csv.DictReader(file))
        for offset, row in enumerate(rows):
            producer.send(topic, row["Content"])
            events[row["EventId"]].add(offset)
    patterns = search_patterns(topic, limit=len(rows), bootstrap_servers=address)
    groups = [
        {
            hit.offset
            for hit in search(topic, pattern.query, interpret=False, bootstrap_servers=address)
        }
        for pattern in patterns
    ]
    sizes = list(map(len, groups))
    return {
        "grouping": sum(len(group) for group in groups if group in events.values()) / len(rows),
        "drain": DRAIN[name],
        "exact_queries": sizes == [pattern.count for pattern in patterns]
        and sum(sizes) == len(set().union(*groups)) == len(rows),
    }


def main() -> int:
    checkout, seed = Path(os.environ.get("LOGHUB", "")), integer("SEED", 1)
    paths = {name: checkout / name / f"{name}_2k.log" for name in selection("ONLY", SAMPLES)}
    if missing := [path for path in paths.values() if not path.is_file()]:
        sys.exit(
            f"LOGHUB must name a checkout of github.com/logpai/loghub: {missing[0]} is missing"
        )
    results = {}
    with tempfile.TemporaryDirectory(prefix="millstream-loghub-") as folder:
        node = EmbeddedNode(Path(folder), num_partitions=1)
        node.start()
        try:
            for name, path in paths.items():
                ship = [sys.executable, "-m", "millstream_server.cli", "ship", path, "-t", name]
                options = ["-b", node.address, "--timezone", "UTC", "--state-dir", f"{folder}/ship"]
                subprocess.run([*ship, *options], check=True, stdout=sys.stderr)
                results[name] = judge(name, path, node.address, random.Random(seed))
                results[name] |= judge_patterns(name, path, node.address)
                results[name]["passed"] &= results[name]["exact_queries"]
                progress(f"{name}: {results[name]}")
        finally:
            node.stop()
    means = {
        figure: round(statistics.mean(result[figure] for result in results.values()), 4)
        for figure in ("grouping", "drain")
    }
    print_result({"seed": seed, "samples": results, **means})
    if results.keys() == SAMPLES.keys() and means["grouping"] < GROUPING_MIN:
        return 1
    return 0 if all(result["passed"] for result in results.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
