"""The transport's settings come from the URL, Celery's settings and the environment."""

import pytest
from kombu import Connection
from kombu.exceptions import OperationalError

import millstream.celery  # noqa: F401
from millstream import InvalidConfigError
from millstream.celery._settings import read_settings


def settings_of(url, environment=None, **arguments):
    connection = Connection(url, **arguments).clone()  # as Celery's pools do
    return read_settings(connection, environment or {}, tls=connection.transport.uses_tls)


def test_all_urls_are_bootstrap_servers_even_after_kombu_has_switched_to_another():
    connection = Connection("millstream://a:1/shop;millstream://[::1]/shop")
    before = read_settings(connection, {}, tls=False)
    assert (before.client["bootstrap.servers"], before.namespace) == ("a:1,[::1]:9092", "shop")
    connection.maybe_switch_next()
    assert read_settings(connection, {}, tls=False) == before


def test_the_environment_supplies_only_what_is_not_given():
    environment = {"MILLSTREAM_BOOTSTRAP_SERVERS": "localhost:1", "MILLSTREAM_TOKEN": "secret"}
    client = settings_of("millstream://", environment).client
    assert (client["bootstrap.servers"], client["token"]) == ("localhost:1", "secret")
    client = settings_of("millstream://ann:p%40ss@localhost:2", environment).client
    assert client["bootstrap.servers"] == "localhost:2"
    assert (client["username"], client["password"], client.get("token")) == ("ann", "p@ss", None)


def test_tls_is_selected_by_the_scheme_or_by_broker_use_ssl():
    assert "security.protocol" not in settings_of("millstream://a").client
    assert settings_of("millstreams://a").client["security.protocol"] == "SSL"
    for settings in (
        settings_of("millstream://a", ssl={"ca_certs": "ca.pem", "cert_reqs": 2}),
        settings_of("millstreams://a?ssl_ca_certs=ca.pem"),
    ):
        assert settings.client["security.protocol"] == "SSL"
        assert settings.client["ssl.ca.location"] == "ca.pem"


def test_transport_options_go_to_the_clients_that_have_them():
    options = {"linger_ms": 5, "client_id": "shop", "max_attempts": 2, "max_retries": 3}
    settings = settings_of("millstream://a", transport_options=options)
    assert settings.client == {"bootstrap.servers": "a:9092", "client.id": "shop"}
    assert (settings.producer["linger.ms"], settings.queue) == (5, {"max_attempts": 2})


@pytest.mark.parametrize(
    ("url", "arguments", "message"),
    [
        ("millstream://a/x.y", {}, "the path of the broker URL"),
        ("millstream://a", {"transport_options": {"acks": 0}}, "acks=all"),
        ("millstream://a", {"transport_options": {"lock": 1}}, "broker_transport_options: lock"),
        ("millstream://a", {"transport_options": {"priorities": "no"}}, "True or False"),
        (
            "millstream://a",
            {"transport_options": {"priorities": True, "priority_steps": [0, "3"]}},
            "list of whole numbers",
        ),
        ("millstreams://a", {"ssl": {"cert_reqs": 0}}, "always verified"),
        ("millstream://ann@localhost", {}, "both username and password"),
    ],
)
def test_bad_settings_are_rejected(url, arguments, message):
    with pytest.raises(InvalidConfigError, match=message):
        settings_of(url, **arguments)


def test_kombu_does_not_retry_a_connection_with_bad_settings():
    with pytest.raises(OperationalError, match="the path of the broker URL"):
        Connection("millstream://127.0.0.1/x.y").ensure_connection(max_retries=None)


def test_the_options_of_other_brokers_are_ignored_with_one_warning(caplog):
    options = {"visibility_timeout": 3600, "confirm_publish": True}
    for _ in range(2):
        settings = settings_of("millstream://a", transport_options=options)
        assert settings == settings_of("millstream://a")
    assert caplog.text.count("confirm_publish, visibility_timeout") == 1


def test_max_request_size_also_raises_the_limit_of_new_topics():
    settings = settings_of("millstream://a", transport_options={"max_request_size": 4_000_000})
    assert int(settings.topic["max.message.bytes"]) > 4_000_000
    assert settings.raises_limits


def test_messages_may_have_the_largest_size_that_a_topic_allows():
    settings = settings_of("millstream://a")
    assert settings.producer["max.request.size"] == 15 * 1024 * 1024
    assert settings.topic == {"max.message.bytes": str(15 * 1024 * 1024)}
    assert not settings.raises_limits
    smaller = settings_of("millstream://a", transport_options={"message_max_bytes": 2_000_000})
    assert 1_900_000 < smaller.producer["max.request.size"] < 2_000_000


@pytest.mark.parametrize(
    ("options", "steps"),
    [
        ({}, ()),
        ({"priority_steps": [0, 5]}, ()),
        ({"priorities": True}, (0, 3, 6, 9)),
        ({"priorities": True, "priority_steps": [5, 2, 10]}, (0, 2, 5)),
    ],
)
def test_only_the_option_priorities_enables_steps(options, steps):
    assert settings_of("millstream://a", transport_options=options).priority_steps == steps


def test_the_delivery_timeout_alone_limits_a_send():
    producer = settings_of(
        "millstream://a", transport_options={"delivery_timeout_ms": 5000}
    ).producer
    assert producer["request.timeout.ms"] <= producer["max.block.ms"] == 5000


def test_an_error_about_a_tls_file_names_celery_s_setting(tmp_path):
    connection = Connection("millstreams://127.0.0.1:1", ssl={"ca_certs": tmp_path / "missing.pem"})
    with pytest.raises(OperationalError, match=r"broker_use_ssl\['ca_certs'\]"):
        connection.ensure_connection()
