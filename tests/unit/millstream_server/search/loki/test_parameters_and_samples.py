"""The formats of times, durations and numbers in Loki's API."""

import math

import pytest

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.loki.encoding import sample
from millstream_server.search.loki.parameters import Parameters

NS = 10**9


def parameters(text):
    return Parameters(text.encode(), 10_000 * NS)


@pytest.mark.parametrize(
    ("text", "time_ns"),
    [
        ("1700000000", 1_700_000_000 * NS),
        ("17000000000", 17 * NS),
        ("1700000000.000000001", 1_700_000_000 * NS + 1),
        ("2023-11-14T22:13:20.000000001Z", 1_700_000_000 * NS + 1),
        ("2023-11-14T23:13:20+01:00", 1_700_000_000 * NS),
        ("1700000000.50", 1_700_000_000 * NS + NS // 2),
        ("", 5),
    ],
)
def test_a_time_keeps_its_nanoseconds(text, time_ns):
    assert parameters(f"time={text}").time_ns("time", 5) == time_ns


@pytest.mark.parametrize("name", ["end", "time"])
@pytest.mark.parametrize(("unit", "factor"), [("milliseconds", 10**3), ("microseconds", 10**6)])
def test_a_time_in_another_unit_is_rejected(name, unit, factor):
    with pytest.raises(LogQLError, match=f"^{name}: .* in {unit}"):
        parameters(f"{name}={1_700_000_000 * factor}").time_ns(name, 0)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("start=60&end=120&step=1m", [60, 120]),
        ("start=61&end=121&step=60", [60, 120, 180]),
        ("start=1&end=2&step=0.5", [1, 1.5, 2]),
        ("since=2s", [9998, 9999, 10_000]),
        ("start=0&end=2500", list(range(0, 2501, 10))),
    ],
)
def test_steps_are_multiples_of_the_step_and_cover_the_range(text, seconds):
    assert [step / NS for step in parameters(text).steps_ns()] == seconds


@pytest.mark.parametrize(
    ("text", "read"),
    [
        ("start=yesterday", Parameters.times_ns),
        ("start=2023-13-14T22:13:20Z", Parameters.times_ns),
        ("end=9999999999", Parameters.times_ns),
        ("end=1&start=2", Parameters.times_ns),
        ("since=-1h", Parameters.times_ns),
        ("step=0", Parameters.steps_ns),
        ("step=1ms", Parameters.steps_ns),
        ("limit=0", Parameters.limit),
        ("limit=-1", Parameters.limit),
        ("direction=up", Parameters.is_backward),
    ],
)
def test_an_invalid_parameter_is_named(text, read):
    with pytest.raises(LogQLError, match=f"^{text.partition('=')[0]}: "):
        read(parameters(text))


@pytest.mark.parametrize("text", ["query=%ff", "a=b&" * 200, "a" * 70_000], ids=len)
def test_malformed_or_excessive_parameters_are_rejected(text):
    with pytest.raises(LogQLError, match="parameters"):
        parameters(text)


@pytest.mark.parametrize(
    ("value", "text"),
    [(20.0, b"20"), (1e-7, b"0.0000001"), (math.inf, b"+Inf"), (math.nan, b"NaN")],
)
def test_a_sample_has_a_decimal_string(value, text):
    assert sample(1_050_000_000, value) == b'[1.050,"%s"]' % text
