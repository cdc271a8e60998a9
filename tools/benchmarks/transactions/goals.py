"""Names the figures of transactions, and sets their goals."""

from statistics import median

from tools.benchmarks.report import Report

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


def title(mode: str, figure: str) -> str:
    """Return the name that a figure has in the report."""
    return f"{mode}, {_ROWS[figure]}"


def add_goals(report: Report) -> None:
    """Add each goal whose figures were measured."""
    ours = COLUMNS["millstream-kafka"]
    medians = {
        (column, row): median(runs)
        for column, figures in report.columns.items()
        for row, runs in figures.items()
    }
    for mode in MODES:
        row = title(mode, "percent")
        for column in (COLUMNS["millstream"], ours):
            if (column, row) in medians:
                report.at_least(f"{column}, {row}", medians[column, row], _PERCENT_MIN)
        for figure in ("commit_p50_ms", "commit_p99_ms", "cycle_p50_ms", "cycle_p99_ms"):
            row = title(mode, figure)
            if (ours, row) in medians and (limit := medians.get((COLUMNS["kafka"], row))):
                report.at_most(f"{ours}, {row}, against Kafka", medians[ours, row], limit)
