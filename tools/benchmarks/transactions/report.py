"""Formats the results, and compares them with the goals."""

from statistics import median

from tools.benchmarks.tables import cell, markdown, number

# The figures of each turn, by system and by the name of the measurement.
Results = dict[str, dict[str, list[float]]]
COLUMNS = {
    "millstream": "Python SDK on Millstream",
    "millstream-kafka": "confluent-kafka on Millstream",
    "kafka": "confluent-kafka on Kafka",
}
MODES = ("page_cache", "fsync")
_ROWS = {
    "plain_per_s": "without transactions, records/s",
    "transactional_per_s": "a commit every 100 ms, records/s",
    "percent": "a commit every 100 ms, % of the rate without",
    "commit_p50_ms": "commit call, p50, ms",
    "commit_p99_ms": "commit call, p99, ms",
    "cycle_p50_ms": "one-record transaction, p50, ms",
    "cycle_p99_ms": "one-record transaction, p99, ms",
    "cpu_ms": "one-record transaction, server CPU, ms",
}
_PERCENT_MIN = 80


def table(results: Results) -> str:
    """Return a Markdown table with a column for each system."""
    rows = [
        [mode, title, *(cell(figures.get(f"{mode}_{name}", ())) for figures in results.values())]
        for mode in MODES
        for name, title in _ROWS.items()
    ]
    return markdown([["mode", "", *(COLUMNS[key] for key in results)], *rows])


def verdicts(results: Results) -> list[str]:
    """Return a line for each goal that the results allow to check."""
    lines = []

    def check(key: str, mode: str, name: str, *, met: bool, goal: str) -> None:
        value = number(median(results[key][f"{mode}_{name}"]))
        word = "met" if met else "MISSED"
        lines.append(f"{word}: {COLUMNS[key]}, {mode}, {_ROWS[name]}: {value} ({goal})")

    ours, kafka = results.get("millstream-kafka", {}), results.get("kafka", {})
    for mode in MODES:
        for key in ("millstream", "millstream-kafka"):
            if shares := results.get(key, {}).get(f"{mode}_percent"):
                met = median(shares) >= _PERCENT_MIN
                check(key, mode, "percent", met=met, goal=f"at least {_PERCENT_MIN}")
        for name in ("commit_p50_ms", "commit_p99_ms", "cycle_p50_ms", "cycle_p99_ms"):
            if (measure := f"{mode}_{name}") in ours and measure in kafka:
                limit = median(kafka[measure])
                met = median(ours[measure]) <= limit
                check("millstream-kafka", mode, name, met=met, goal=f"Kafka: {number(limit)}")
    return lines
