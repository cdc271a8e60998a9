"""The settings that define the log topics, and allow their creation."""

import pytest

from millstream_server.node.config.settings import log_topics
from millstream_server.node.config.sources import ConfigError, load_config

ANY, LOGS = "auto.create.topics.enable", "auto.create.log.topics.enable"
TRACES = "otlp.traces.topic"


def configured(settings, **cluster):
    return log_topics(load_config(None, {}, settings).config, **cluster)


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


@pytest.mark.parametrize(
    ("settings", "is_new", "is_included"),
    [
        ({}, True, True),
        ({"log.topics": "audit"}, True, True),
        ({}, False, False),
        ({TRACES: "spans"}, False, False),
        ({TRACES: "otlp-traces"}, False, True),
    ],
)
def test_an_upgrade_alone_does_not_turn_otlp_traces_into_a_log_topic(settings, is_new, is_included):
    topics = configured(settings, stores_spans_by_default=is_new)
    assert topics.includes("otlp-traces") is is_included
    assert topics.receives_traces("otlp-traces") is is_included


@pytest.mark.parametrize(
    ("settings", "name", "has_only_spans"),
    [
        ({TRACES: "otlp-traces"}, "otlp-traces", True),
        ({TRACES: "traces.{service.name}"}, "traces.shop", True),
        ({TRACES: "otlp-logs"}, "otlp-logs", False),
        ({TRACES: "syslog"}, "syslog", False),
        ({TRACES: "logs.{service.name}"}, "logs.shop", False),
        ({TRACES: "app.spans", "otlp.logs.topic": "app.{service.name}"}, "app.spans", False),
        ({TRACES: "spans", "otlp.logs.topic": "{service.name}"}, "spans", False),
        ({TRACES: "{service.name}", "log.topics": "audit"}, "audit", False),
    ],
)
def test_a_topic_that_may_receive_logs_does_not_count_as_spans(settings, name, has_only_spans):
    assert configured(settings).receives_traces(name)
    assert configured(settings).receives_only_traces(name) is has_only_spans


def test_an_invalid_template_for_spans_is_rejected():
    with pytest.raises(ConfigError, match=r"otlp\.traces\.topic.*braces"):
        configured({TRACES: "traces.{service"})


def test_an_invalid_pattern_is_rejected():
    with pytest.raises(ConfigError, match=r"log\.topics.*not a glob pattern"):
        configured({"log.topics": "logs,(a|b)"})
