"""The overview's panels about queues."""

from dashboards.panels import Panel, graph
from dashboards.promql import TOP, first_of, metric, rate, top_gauges


def _top(aggregation: str, name: str, labels: str = "group, topic") -> str:
    return top_gauges(aggregation, labels, metric(f"queue_{name}"))


def _by_topic(title: str, text: str, expression: str, unit: str = "short") -> Panel:
    return graph(
        title,
        f"{text} The panel shows the {TOP} topics with the highest values, or whole queues with "
        "`metrics.level=cluster`.",
        {"{{group}} {{topic}}": expression},
        unit,
    )


def backlog_graphs() -> list[Panel]:
    return [
        _by_topic(
            "Queue depth",
            "Unfinished records, including the delayed ones and those in progress.",
            _top("sum", "depth_records"),
        ).decimals(0),
        _by_topic(
            "Oldest record in a queue",
            "Time since the oldest unfinished record was appended. Keep it well below the "
            "retention of its topic.",
            _top("max", "oldest_record_age_seconds"),
            "s",
        ),
        _by_topic(
            "Waiting dead letters",
            "`millstream queue dead-letters` shows their errors, and `millstream queue retry` "
            "sends them again.",
            first_of(
                _top("max", "dead_letter_topic_waiting_records"),
                _top("max", "dead_letters_waiting", "group"),
            ),
        ).decimals(0),
    ]


def work_graphs() -> list[Panel]:
    outcomes = {
        "accepted": "accepted_records",
        "dead letter": "dead_letters",
        "discarded": "discarded_records",
        "deleted by retention": "expired_records",
    }
    return [
        _by_topic(
            "Records in progress",
            "Records that are locked for a worker.",
            _top("sum", "in_progress_records"),
        ).decimals(0),
        graph(
            "Queue workers",
            f"Members of a queue. The panel shows the {TOP} queues with the highest values.",
            {"{{group}}": _top("max", "members", "group")},
        ).decimals(0),
        graph(
            "Finished records by outcome",
            "Records that leave all queues per second. A failed record is discarded if its queue "
            "has no dead-letter topic.",
            {
                outcome: f"sum({rate(metric(f'queue_{name}_total'))})"
                for outcome, name in outcomes.items()
            },
        ),
    ]
