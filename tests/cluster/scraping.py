"""Reads the metrics of a node from its admin port."""

from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample


def scrape(port: int) -> str:
    """The page as it is now."""
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as answer:
        return answer.read().decode()


def samples(port: int) -> list[Sample]:
    """All series with their values."""
    families = text_string_to_metric_families(scrape(port))
    return [one for family in families for one in family.samples]


def values(port: int, name: str, **labels: str) -> list[float]:
    """The values of the series that have this name and at least these labels."""
    return [
        one.value
        for one in samples(port)
        if one.name == name and labels.items() <= one.labels.items()
    ]
