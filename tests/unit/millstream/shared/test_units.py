"""Every setting and option for a time or a size accepts a unit, as in ``30d`` and ``50GB``.

The tests walk the tables of settings and commands. A new number fails them until it either has the
name of a time or a size, or is listed here as a plain count.
"""

import re
from dataclasses import fields
from importlib import import_module
from typing import Annotated, get_args, get_origin, get_type_hints

import pytest

from millstream import InvalidConfigError, ProducerConfig
from millstream._client.config import CLIENTS
from millstream.logging import MillstreamHandler
from millstream.shared.units import unit_of, without_unit
from millstream_metadata.security.quotas import QUOTA_KEYS
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import ServiceError
from millstream_server.cli.command_tree import COMMANDS, CommandGroup
from millstream_server.cli.commands.security.limits import parse_limit
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import ConfigError, load_config

# The last words of the numeric settings that are neither times nor sizes.
COUNTS = re.compile(
    r"(^|[._])(id|connections?|partitions|factor|percent(age)?|niceness|brokers|workers|concurrent"
    r"|entries|version\.max|messages|replicas|level|retries|acks|records|count|count\.limit|locks"
    r"|(mutation|request)_rate)$"
)
TIME_OR_SIZE = re.compile(r"(?i)\b(\w*bytes?|\w*seconds?|ms|minutes|hours|days|how long|size)\b")


def spelled(name, number):
    text = unit_of(name).spell(number)
    assert not text.isdecimal()
    return text


def times_and_sizes(names):
    assert [name for name in names if not unit_of(name) and not COUNTS.search(name)] == []
    return [name for name in names if unit_of(name)]


@pytest.mark.parametrize(
    ("name", "text", "number"),
    [
        ("retention.ms", "30d", 2_592_000_000),
        ("retention.ms", " 1h30m ", 5_400_000),
        ("retention.ms", "PT1.1S", 1100),
        ("offsets.retention.minutes", "2w", 20_160),
        ("check.interval.seconds", "5m", 300),
        ("retention.bytes", "50GB", 50 * 10**9),
        ("retention.bytes", "50GiB", 50 * 2**30),
        ("retention.bytes", "1.5 tb", 15 * 10**11),
        ("batch.size", "1M", 2**20),
        ("producer_byte_rate", "5MB/s", 5 * 10**6),
    ],
)
def test_a_value_is_converted_to_the_unit_of_its_setting(name, text, number):
    assert without_unit(name, text) == str(number)


@pytest.mark.parametrize(
    ("name", "text", "problem"),
    [
        ("retention.ms", "1M", "30d for a month"),
        ("retention.ms", "50GB", "a duration such as"),
        ("retention.ms", "-1d", "a duration such as"),
        ("retention.ms", "9" * 400 + "d", "a duration such as"),
        ("retention.ms", "0.4ms", "whole number of milliseconds"),
        ("retention.bytes", "30d", "a size such as"),
        ("segment.bytes", "50GB", "is not between"),
        ("flush.messages", "5k", "is not an integer"),
    ],
)
def test_an_invalid_topic_setting_is_explained(name, text, problem):
    with pytest.raises(ServiceError, match=problem):
        topic_config.validate({name: text})


def test_every_topic_setting_is_stored_as_a_plain_number():
    keys = topic_config.TOPIC_CONFIG_KEYS
    for name in times_and_sizes([name for name in keys if keys[name].minimum is not None]):
        assert topic_config.validate({name: spelled(name, 120_000)}) == {name: "120000"}


def test_every_node_setting_accepts_a_unit():
    defaults = {
        field.alias: field.default
        for field in NodeConfig.model_fields.values()
        if {int, float} & {field.annotation, *get_args(field.annotation)}
    }
    numbers = {
        name: defaults[name] if defaults[name] > 0 else 120_000_000
        for name in times_and_sizes(defaults)
    }
    texts = {name: spelled(name, number) for name, number in numbers.items()}
    assert load_config(None, {}, texts).config == load_config(None, {}, numbers).config


def test_every_source_of_node_settings_accepts_units(tmp_path):
    (tmp_path / "node.toml").write_text('log.retention.ms = "30d"')
    (tmp_path / "node.properties").write_text("log.retention.ms=30d")
    environment = {"MILLSTREAM_LOG_RETENTION_DISK_BYTES": "50GB"}
    for path in tmp_path.iterdir():
        config = load_config(str(path), environment, {}).config
        assert config.log_retention_ms == 2_592_000_000
        assert config.log_retention_disk_bytes == 50 * 10**9


@pytest.mark.parametrize(
    ("name", "text", "problem"),
    [
        ("log.roll.ms", "5ms", "'5ms' .* at least 1s"),
        ("kafka.request.max.bytes", "1GB", "at most 256MiB"),
        ("offsets.retention.minutes", "90s", "whole number of minutes"),
        ("log.retention.ms", "a month", "such as 90s, 12h or 30d"),
    ],
)
def test_the_error_of_a_node_setting_shows_the_short_spelling(name, text, problem):
    with pytest.raises(ConfigError, match=problem):
        load_config(None, {}, {name: text})


@pytest.mark.parametrize("table", CLIENTS.values())
def test_every_client_setting_accepts_a_unit(table):
    defaults = {key.name: key.default for key in fields(table) if type(key.default) in (int, float)}
    numbers = {name: defaults[name] or 1000 for name in times_and_sizes(defaults)}
    texts = {name: spelled(name, number) for name, number in numbers.items()}
    assert table.resolve(texts) == table.resolve(numbers)


def test_a_client_setting_keeps_fractions_and_explains_mistakes():
    assert ProducerConfig.resolve(linger_ms="0.5ms").linger_ms == 0.5
    with pytest.raises(InvalidConfigError, match=r"batch\.size must be a size such as 500MB"):
        ProducerConfig.resolve(batch_size="5s")


def test_every_quota_of_bytes_accepts_a_unit():
    for name in times_and_sizes(QUOTA_KEYS):
        assert parse_limit(name, "50GB") == parse_limit(name, "50GB/s") == 50 * 10**9


def test_every_number_of_the_logging_handler_accepts_a_unit():
    hints = get_type_hints(MillstreamHandler.__init__)
    numeric = [name for name in hints if {int, float} & {hints[name], *get_args(hints[name])}]
    assert all(str in get_args(hints[name]) for name in numeric)
    handler = MillstreamHandler(memory_bytes="1MB", spool_bytes="5GB", flush_timeout="500ms")
    handler.close()
    assert (handler._config.memory_bytes, handler._config.spool_bytes) == (10**6, 5 * 10**9)
    assert handler._flush_timeout == 0.5


def functions_of(commands):
    for command in commands:
        if isinstance(command, CommandGroup):
            yield from functions_of(command.commands)
        else:
            module, name = command.function.split(":")
            yield getattr(import_module(f"millstream_server.{module}"), name)


def test_no_option_for_a_time_or_a_size_is_a_plain_number():
    numeric = []
    for function in functions_of(COMMANDS):
        for name, hint in get_type_hints(function, include_extras=True).items():
            if get_origin(hint) is Annotated:
                kind, option = get_args(hint)[:2]
                if {int, float} & {kind, *get_args(kind)}:
                    numeric.append(f"{name.replace('_', ' ')} {option.metavar}: {option.help}")
    assert numeric
    assert list(filter(TIME_OR_SIZE.search, numeric)) == []
