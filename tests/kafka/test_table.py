"""The manual's table of clients and features matches the tests that are run."""

from tests.kafka import test_features
from tests.kafka.table import CLIENTS, table
from tests.repository import ROOT

FEATURES = {name: test for name, test in vars(test_features).items() if name.startswith("test_")}


def test_the_manual_has_the_table():
    assert f"\n{table(FEATURES.values())}\n" in (ROOT / "docs/kafka-clients.md").read_text()


def test_clients_lack_only_features_that_exist():
    assert {f"test_{name}" for client in CLIENTS for name in client.lacks} <= set(FEATURES)
