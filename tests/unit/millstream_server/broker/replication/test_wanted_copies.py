"""A follower wants the copy of a sealed segment only in the round in which it was offered."""

import asyncio

import pytest

from tests.waiting import until


@pytest.fixture
async def is_wanted(leader, follower):
    """The check of a copy that has begun, and that continues until the test ends."""
    checks, finished = [], asyncio.Event()

    async def append_segment(_, check):
        checks.append(check)
        await finished.wait()
        return False

    follower.app.sealing.append_segment = append_segment
    await leader.push(await leader.begin(), sealed_end_offset=10)
    await until(lambda: checks)
    assert checks[0]()
    yield checks[0]
    finished.set()


async def test_a_copy_is_unwanted_as_soon_as_the_image_has_a_new_leader_epoch(
    is_wanted, follower, metadata
):
    metadata.views.remove(follower.view)  # The broker has not acted on the new image yet.
    metadata.change_partition("logs", 0, leader_epoch=2)
    assert not is_wanted()


async def test_a_copy_is_unwanted_once_the_session_with_the_leader_has_ended(is_wanted, leader):
    await leader.stop()
    await until(lambda: not is_wanted())
