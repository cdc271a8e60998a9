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
