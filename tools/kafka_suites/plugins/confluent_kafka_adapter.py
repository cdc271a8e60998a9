"""The tests of confluent-kafka read BROKERS themselves, but import what would download Kafka."""

import sys
from types import SimpleNamespace

sys.modules["trivup.clusters.KafkaCluster"] = SimpleNamespace(KafkaCluster=None)
