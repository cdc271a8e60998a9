"""The clients' lists of missing features match the tests that are run."""

from tests.kafka import test_features
from tests.kafka.table import CLIENTS

FEATURES = {name: test for name, test in vars(test_features).items() if name.startswith("test_")}


def test_clients_lack_only_features_that_exist():
    assert {f"test_{name}" for client in CLIENTS for name in client.lacks} <= set(FEATURES)
