"""The panels about the archive."""

from dashboards.panels import Panel, graph
from dashboards.promql import TOP, by, metric, per_node, rate, top_gauges

_NO_ARCHIVE = "No archive"


def tier_graphs(*matchers: str) -> list[Panel]:
    def by_topic(function: str, name: str) -> dict[str, str]:
        return {"{{topic}}": top_gauges(function, "topic", metric(name, *matchers))}

    return [
        graph(
            "Bytes in each tier",
            "The disks count every replica, and the archive holds one copy. Recent records are in "
            "both tiers.",
            {
                "on disk": f"sum({metric('topic_size_bytes', *matchers)})",
                "in the archive": f"sum({metric('archive_size_bytes', *matchers)})",
            },
            "bytes",
        ),
        graph(
            "Upload lag",
            f"Age of the oldest record that is not archived, for the {TOP} worst topics. It "
            "normally stays below log.seal.ms plus archive.upload.ms.",
            by_topic("max", "archive_upload_lag_seconds"),
            "s",
        ).no_value(_NO_ARCHIVE),
        graph(
            "Upload backlog",
            f"Bytes that are not archived, and so cannot leave the disks, for the {TOP} worst "
            "topics.",
            by_topic("sum", "archive_backlog_bytes"),
            "bytes",
        ).no_value(_NO_ARCHIVE),
    ]


def request_graphs() -> list[Panel]:
    def per_second(counter: str) -> str:
        return rate(metric(f"archive_{counter}_total"))

    panels = [
        graph(
            "Archive traffic",
            "Bytes per second that the brokers upload and download.",
            {way: f"sum({per_second(f'{way}_bytes')})" for way in ("uploaded", "downloaded")},
            "Bps",
        ),
        graph(
            "Archive requests",
            "Requests per minute by operation, and the failures among them.",
            {
                "{{operation}}": f"60 * {by('sum', 'operation', per_second('requests'))}",
                "failed": f"60 * sum({per_second('request_failures')})",
            },
            "cpm",
        ),
        graph(
            "Archive cache",
            "Disk space of each broker's cache, which archive.cache.bytes limits.",
            {"broker {{node_id}}": per_node(metric("archive_cache_size_bytes"))},
            "bytes",
        ),
    ]
    return [panel.no_value(_NO_ARCHIVE) for panel in panels]
