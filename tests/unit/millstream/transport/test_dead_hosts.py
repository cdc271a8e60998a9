"""A host is dead only if it has ignored several packets for the whole timeout."""

import pytest

from millstream.transport.dead_hosts import TcpState


@pytest.mark.parametrize(
    ("state", "is_dead"),
    [
        pytest.param(TcpState(2, 0, 900, 9_000, 5_000), True, id="ignored retransmissions"),
        pytest.param(TcpState(0, 2, 9_000, 9_000, 5_000), True, id="ignored probes"),
        pytest.param(TcpState(4, 0, 900, 9_000, 4_999), False, id="short interruption"),
        pytest.param(TcpState(4, 0, 900, 10, 9_000), False, id="data still arrives"),
        pytest.param(TcpState(0, 1, 60_000, 60_000, 30_000), False, id="window closed for long"),
        pytest.param(TcpState(1, 0, 0, 60_000, 60_000), False, id="this machine was suspended"),
        pytest.param(TcpState(6, 0, 6_000, 9_000, 6_000), False, id="peer is short of memory"),
    ],
)
def test_a_host_is_dead_only_after_ignoring_packets(state: TcpState, is_dead: bool) -> None:
    assert state.is_dead(5.0) is is_dead
