"""The settings that define the log topics, and allow their creation."""

import pytest

from millstream_server.node.config_sources import ConfigError, load_config
from millstream_server.node.settings import log_topics

ANY, LOGS = "auto.create.topics.enable", "auto.create.log.topics.enable"


def configured(settings):
    return log_topics(load_config(None, {}, settings).config)


@pytest.mark.parametrize(
    ("settings", "creates"),
    [
        ({}, True),
        ({ANY: "false"}, False),
        ({LOGS: "false"}, False),
        ({ANY: "false", LOGS: "true"}, True),
    ],
)
def test_log_topics_are_created_unless_the_operator_turned_that_off(settings, creates):
    assert configured(settings).creates("logs.shop") is creates
    assert not configured(settings).creates("orders")


@pytest.mark.parametrize(
    ("settings", "included", "excluded"),
    [
        ({}, "logs", "logstash"),
        ({"syslog.topic": "routers"}, "routers", "orders"),
        ({"log.topics": "audit, app-*"}, "app-shop", "logs"),
        ({"otlp.logs.topic": "otel.{service.name}"}, "otel.shop", "otel"),
        ({"otlp.logs.topic": "{team}.{service.name}"}, "logs.shop", "shop.orders"),
    ],
)
def test_the_log_topics_follow_the_settings(settings, included, excluded):
    assert configured(settings).includes(included)
    assert not configured(settings).includes(excluded)


def test_an_invalid_pattern_is_rejected():
    with pytest.raises(ConfigError, match=r"log\.topics.*not a glob pattern"):
        configured({"log.topics": "logs,(a|b)"})
