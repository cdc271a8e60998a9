"""Stubs the module that would download Kafka. confluent-kafka's tests read BROKERS themselves."""

import sys
from types import SimpleNamespace

sys.modules["trivup.clusters.KafkaCluster"] = SimpleNamespace(KafkaCluster=None)
