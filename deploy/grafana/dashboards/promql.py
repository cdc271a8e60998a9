"""Builds PromQL expressions.

Apart from ``job`` and ``instance``, the only target labels that they use are ``cluster`` and
``millstream_cluster``. Both may be absent, so the dashboards work with any scrape configuration.
"""

CLUSTER = 'cluster="$cluster",millstream_cluster="$millstream_cluster"'
TOPIC = 'topic=~"$topic"'
GROUP = 'group=~"$group"'
# The most series that one query of a graph returns.
TOP = 10


def metric(name: str, *matchers: str) -> str:
    """Select the metric ``millstream_NAME`` in the chosen cluster."""
    return f"millstream_{name}{{{','.join((CLUSTER, *matchers))}}}"


def rate(series: str) -> str:
    return f"rate({series}[$__rate_interval])"


def by(function: str, labels: str, expression: str) -> str:
    return f"{function} by ({labels}) ({expression})"


def quantile(fraction: float, histogram: str, *matchers: str) -> str:
    buckets = rate(metric(f"{histogram}_bucket", *matchers))
    return f"histogram_quantile({fraction}, {by('sum', 'le', buckets)})"


def top(labels: str, expression: str, rank: str) -> str:
    """Keep the ``TOP`` series of the expression with the highest rank.

    The rank must be evaluated once, with ``@ end()``. A plain ``topk`` chooses again at each step
    of a graph, so it does not limit the legend.
    """
    return f"{expression} and on ({labels}) topk({TOP}, {rank})"


def top_gauges(function: str, labels: str, series: str) -> str:
    """Aggregate a gauge, and keep the series with the highest peaks in the time range."""
    peaks = f"max_over_time({series}[$__range] @ end())"
    return top(labels, by(function, labels, series), by(function, labels, peaks))


def top_rates(labels: str, series: str) -> str:
    """Sum the rates of a counter, and keep the series that grew most in the time range."""
    growth = f"increase({series}[$__range] @ end())"
    return top(labels, by("sum", labels, rate(series)), by("sum", labels, growth))


def per_node(expression: str, function: str = "max", *labels: str) -> str:
    """Aggregate series by the ``node_id`` of the process that reports them, and by ``labels``."""
    # A new pod can take over an address while the old pod's series is still current. Without topk,
    # that one moment would fail the whole query.
    ids = f"topk by (job, instance) (1, {metric('node_info')})"
    joined = f"({expression}) * on (job, instance) group_left (node_id) {ids}"
    return by(function, ", ".join(("node_id", *labels)), joined)


def first_of(*expressions: str) -> str:
    """Return the result of the first expression that has one."""
    return " or on () ".join(f"({expression})" for expression in expressions)


def named(expression: str, name: str) -> str:
    """Set the label ``name``, which a tile shows in place of the value."""
    return f'label_replace({expression}, "name", "{name}", "", "")'
