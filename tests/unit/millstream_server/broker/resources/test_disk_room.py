"""Appends are rejected before the disk is full, and accepted again when space is freed."""

from types import SimpleNamespace

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.disk import Disk, DiskSpace

GIB = 1 << 30


def room() -> DiskSpace:
    return DiskSpace(reserve_bytes=1000, retry_ms=100)


def refused(subject: DiskSpace, now_ms: int = 0, *, essential: bool = False) -> bool:
    try:
        subject.check(now_ms, essential=essential)
    except ServiceError as refusal:
        return refusal.reason == "DISK_FULL" and not refusal.indeterminate
    return False


def test_the_reserve_is_for_essential_appends() -> None:
    subject = room()
    assert not refused(subject)
    assert subject.note_usage(GIB, 999)
    assert refused(subject)
    assert not refused(subject, essential=True)
    assert not subject.note_usage(GIB, 10)
    assert subject.note_usage(GIB, 1000)
    assert not refused(subject)


def test_a_small_disk_keeps_a_small_reserve() -> None:
    subject = room()
    subject.note_usage(10_000, 600)
    assert not refused(subject)
    subject.note_usage(10_000, 499)
    assert refused(subject)


def test_a_full_disk_is_tried_again_after_a_while() -> None:
    subject = room()
    assert subject.note_full("no space", 1000)
    assert not subject.note_full("no space", 1050)
    assert refused(subject, 1149)
    assert refused(subject, 1149, essential=True)
    assert not refused(subject, 1150)


@pytest.mark.parametrize("pieces", [(500,), (499, 1), (250, 250)])
def test_the_usage_is_looked_at_after_so_many_bytes(pieces: tuple[int, ...]) -> None:
    asked = []
    reads = SimpleNamespace(submit=lambda _, done: asked.append(done))
    disk = Disk(
        BrokerConfig(disk_look_after_bytes=500),
        None,
        SimpleNamespace(disk_usage=None),
        SimpleNamespace(waiting_bytes=0),
        reads,
    )
    for piece in pieces:
        assert not asked
        disk.reserve_space(piece, None, essential=False)
    asked.pop()((GIB, GIB), None)
    disk.reserve_space(499, None, essential=False)
    assert not asked


def test_a_disk_refuses_while_there_is_no_room_or_no_right_and_a_while_longer() -> None:
    subject = room()
    assert not subject.refuses(0)
    subject.note_usage(GIB, 999)
    assert subject.refuses(10**9)
    subject.note_usage(GIB, GIB)
    assert not subject.refuses(10**9)
    subject.note_full("full", 1000)
    assert subject.refuses(5_999)
    assert not subject.refuses(6_000)
    subject.note_refused(10_000)
    assert subject.refuses(14_999)
    assert not subject.refuses(15_000)
