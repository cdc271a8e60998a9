"""The checks of ``make fuzz`` pass for its seed inputs."""

import pytest

from tools.campaigns.fuzzing.fuzz_seeds import SEEDS
from tools.campaigns.fuzzing.fuzzed import CHECKS


@pytest.mark.parametrize("name", CHECKS)
def test_what_good_peers_send_breaks_no_check(name: str) -> None:
    CHECKS[name](SEEDS[name])
    CHECKS[name](SEEDS[name][:-1])
