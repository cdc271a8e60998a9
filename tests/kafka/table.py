"""The Kafka clients with which each feature is tested."""

from tests.kafka.clients.aio import Aio
from tests.kafka.clients.confluent import Confluent
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.clients.kafka_python import KafkaPython
from tests.kafka.clients.kcat import Kcat

CLIENTS = (Confluent, Aio, KafkaPython, Kcat, JavaTools)


def clients_of(test):
    """Those that a test of a feature is run with."""
    return [one for one in CLIENTS if test.__name__.removeprefix("test_") not in one.lacks]
