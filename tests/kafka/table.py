"""The table of features and clients, as the manual keeps it."""

from tests.kafka.clients.aio import Aio
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.clients.kcat import Kcat

CLIENTS = (Confluent, Aio, KafkaPython, Kcat, JavaTools)


def clients_of(test):
    """Those that a test of a feature is run with."""
    return [one for one in CLIENTS if test.__name__.removeprefix("test_") not in one.lacks]


def table(tests):
    """Markdown; the docstring of each test is the title of its row."""
    rows = [["feature", *(one.name for one in CLIENTS)], ["---"] * (len(CLIENTS) + 1)]
    rows += [
        [test.__doc__, *("yes" if one in clients_of(test) else "–" for one in CLIENTS)]
        for test in tests
    ]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)
