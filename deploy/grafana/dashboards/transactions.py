"""The overview's panels about transactions."""

from dashboards import style
from dashboards.panels import Panel, graph
from dashboards.promql import by, metric, rate

# The alert MillstreamTransactionOpen fires above 600 seconds.
_AGE_S: style.Limits = (style.GOOD, {60: style.WARNING, 600: style.BAD})


def graphs() -> list[Panel]:
    return [
        graph(
            "Transactions by outcome",
            "Transactions that end per second. Timeouts indicate producers that crash or stall, "
            "and fenced transactions indicate restarts or a duplicate transactional id.",
            {"{{outcome}}": by("sum", "outcome", rate(metric("transactions_total")))},
        ),
        graph(
            "Unfinished transactions",
            "Open transactions, and decided transactions whose markers are being written.",
            {
                "open": f"sum({metric('transactions_open')})",
                "writing markers": f"sum({metric('transactions_ending')})",
            },
        ).decimals(0),
        graph(
            "Oldest transaction",
            "Consumers with read_committed wait at the start of an unfinished transaction. "
            "`millstream transaction list` names it. If only the age in a partition grows, the "
            "transaction is hanging.",
            {
                "open": f"max({metric('transaction_oldest_open_seconds')})",
                "writing markers": f"max({metric('transaction_oldest_ending_seconds')})",
                "in a partition": f"max({metric('partition_open_transaction_age_seconds')})",
            },
            "s",
            _AGE_S,
        ),
    ]
