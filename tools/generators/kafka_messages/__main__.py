"""``make generate NAME=kafka-messages``."""

from tools.generators.kafka_messages.files import ROOT, generate

generate(ROOT)
