"""``make kafka-messages``."""

from tests.check.kafka_messages.files import PACKAGE, generate

generate(PACKAGE)
