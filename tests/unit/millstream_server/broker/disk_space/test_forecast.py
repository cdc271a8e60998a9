"""When a filling disk causes a warning, and how long it is expected to last."""

import pytest

from millstream_server.broker.disk_space.forecast import DiskForecast, Outlook

MB, GB, HOUR_MS = 10**6, 10**9, 3_600_000


def after(*phases, size=0):
    """Each phase is a duration in seconds, and the bytes per second of some topics."""
    sizes, now_ms = {b"old": size}, 0
    forecast = DiskForecast(sizes, now_ms)
    for seconds, rates in phases:
        for _ in range(seconds // 10):
            now_ms += 10_000
            sizes = sizes | {name: sizes.get(name, 0) + 10 * rate for name, rate in rates.items()}
            forecast.sample(sizes, now_ms)
    return forecast


@pytest.mark.parametrize(
    ("total", "free", "logs", "warns"),
    [(1250, 100, 1, False), (1250, 100, 1100, True), (500, 3, 0, True), (10, 2, 8, False)],
)
def test_a_disk_that_other_programs_fill_causes_a_warning_only_at_the_end(total, free, logs, warns):
    assert after(size=logs * GB).outlook(total * GB, free * GB, 0, None) == Outlook(warns)


def test_steady_growth_causes_a_warning_hours_ahead_and_names_its_topics():
    forecast = after((4 * 3600, {b"quiet": 10, b"busy": MB, b"flood": 4 * MB}))
    assert forecast.outlook(200 * GB, 90 * GB, 0, None) == (
        True,
        pytest.approx(5 * HOUR_MS, rel=0.01),
        (b"flood", b"busy"),
    )
    assert not forecast.outlook(500 * GB, 400 * GB, 0, None).needs_warning


def test_a_new_flood_is_not_averaged_with_the_quiet_hours_before_it():
    outlook = after((7200, {}), (180, {b"flood": 50 * MB})).outlook(50 * GB, 30 * GB, 0, None)
    assert outlook == (True, pytest.approx(600_000, rel=0.1), (b"flood",))


def test_a_short_import_causes_no_warning():
    assert not after((20, {b"import": 100 * MB})).outlook(50 * GB, 30 * GB, 0, None).needs_warning


def test_a_disk_whose_limit_comes_first_does_not_fill():
    forecast = after((600, {b"flood": 50 * MB}))
    assert forecast.outlook(100 * GB, 70 * GB, 0, 80 * GB) == Outlook()
    assert forecast.outlook(100 * GB, 40 * GB, 0, 80 * GB).needs_warning
