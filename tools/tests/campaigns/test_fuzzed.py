"""The checks of ``make campaign NAME=fuzz`` pass for its seed inputs."""

from contextlib import suppress

import pytest

from tools.campaigns.fuzzing.fuzz_seeds import SEEDS
from tools.campaigns.fuzzing.fuzzed import CHECKS
from tools.campaigns.fuzzing.fuzzed_logins import GOOD_MESSAGES, PARSERS


@pytest.mark.parametrize("name", CHECKS)
def test_what_good_peers_send_breaks_no_check(name: str) -> None:
    CHECKS[name](SEEDS[name])
    CHECKS[name](SEEDS[name][:-1])


def test_the_seed_has_a_valid_message_for_every_parser_of_credentials() -> None:
    satisfied = set()
    for parse in PARSERS:
        for message in GOOD_MESSAGES:
            with suppress(ValueError):
                parse(message)
                satisfied.add(parse)
    assert satisfied == set(PARSERS)


@pytest.mark.parametrize("key", ["n", "level", "time", "MESSAGE", "", ".", "OFFSET", r"\udc80"])
def test_lines_with_extreme_keys_and_values_can_be_sealed(key: str) -> None:
    values = ["true", "1", "1.0", '"1"', "-0", "1e999", "NaN", r'"\ud800"', '"²"']
    values += ["9" * 19, "9" * 5000, "[" * 985 + "]" * 985, '"9999-12-31T23:59:60.1234-19:59"']
    CHECKS["sealed_records"]("\x1e".join(f'{{"{key}":{value}}}' for value in values).encode())
