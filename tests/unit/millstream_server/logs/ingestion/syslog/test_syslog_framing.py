"""The messages that a TCP connection's bytes contain."""

from random import Random

import pytest

from millstream_server.logs.ingestion.syslog.framing import NotSyslogError, SyslogFramer

LIMIT = 20
FULL = b"<1>".ljust(LIMIT, b"x")


def split(data, size):
    framer, messages = SyslogFramer(LIMIT), []
    for begin in range(0, len(data), size):
        framer.feed(data[begin : begin + size])
        messages += iter(framer.take, None)
        assert framer.buffered_bytes < 2 * LIMIT
    framer.end()
    return list(filter(None, [*messages, *iter(framer.take, None)])), framer.oversized


@pytest.mark.parametrize(
    ("data", "messages", "oversized"),
    [
        (b"<1>a\r\n\n<2>b\n<3>unfinished", [b"<1>a", b"<2>b", b"<3>unfinished"], 0),
        (b"6 <1>a\nb5 <2>c\n<3>d\n9 <4>e", [b"<1>a\nb", b"<2>c", b"<3>d", b"<4>e"], 0),
        (b"12 apples\n2026 was a year\n", [b"12 apples", b"2026 was a year"], 0),
        (b"<1>a\0<2>b\n c\0", [b"<1>a", b"<2>b\n c"], 0),
        (b"<1>a\0b\n<191>c\n<3>d\n", [b"<1>a", b"b", b"<191>c", b"<3>d"], 0),
        (FULL + b"\n20 " + FULL, [FULL, FULL], 0),
        (FULL + b"x\n21 " + FULL + b"x<2>b\n", [b"<2>b"], 2),
        (b"<1>" + b"4 <1>a" * 30 + b"\n<2>b\n" + FULL * 3, [b"<2>b"], 2),
        (b"999999999 " + FULL * 9, [], 1),
    ],
)
def test_messages_do_not_depend_on_how_the_bytes_arrive(data, messages, oversized):
    for size in range(1, len(data) + 1):
        assert split(data, size) == (messages, oversized), size


def test_a_first_message_that_ends_with_nul_keeps_its_line_feeds():
    assert split(b"<1>a\n b\0", 100) == ([b"<1>a\n b"], 0)


@pytest.mark.parametrize(
    ("data", "hint"),
    [(b"\x16\x03\x01\0", "syslog.tls.listener"), (b"POST / HTTP/1.1\r\n\r\n<1>a\n", "not HTTP")],
)
def test_another_protocol_is_rejected(data, hint):
    with pytest.raises(NotSyslogError, match=hint):
        split(data, 1)


def test_many_messages_are_the_same_as_single_ones():
    usual = [[b"<1>a\n"], [b"<1>a\n b\0"], [b"5 <2>c\n", b"4 <1>a"]]
    odd = [b"\n", b"<1>a\r\n", b"5 <1>a7", b"11 <1>a 4 <1>b", b"12 apples\0", FULL + b"x\n"]
    odd += [b"21 " + FULL + b"x", b"3 <1>abc\n"]
    for seed in range(300):
        chance = Random(seed)
        frames = chance.choice(usual) * chance.choice([1, 30]) + odd
        data = b"".join(chance.choices(frames, k=40))
        size = chance.choice([7, 100, len(data)])
        limits = chance.choice([1, 3, 50]), chance.choice([1, 9, 500])
        framer = SyslogFramer(LIMIT)
        messages = []
        for begin in range(0, len(data) + size, size):
            framer.feed(data[begin : begin + size])
            if begin >= len(data):
                framer.end()
            while taken := framer.take_many(*limits):
                assert len(taken) <= limits[0]
                assert sum(map(len, taken[:-1])) <= limits[1]
                messages += filter(None, taken)
        assert (messages, framer.oversized) == split(data, size), seed
