"""``make kafka-messages``."""

from tools.generators.kafka_messages.files import PACKAGE, generate

generate(PACKAGE)
