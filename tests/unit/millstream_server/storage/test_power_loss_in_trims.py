"""A power loss at any step of a trim loses no retained record, and the trim is completed later."""

from itertools import count
from random import Random

import pytest

from tests.fakes.storage import Appender
from tests.fakes.trimming import (
    LINES,
    batch_of_lines,
    leave_free,
    readable_lines,
    retain,
    stored_lines,
    with_lines,
)

pytestmark = pytest.mark.slow

CHANGES = ("write", "truncate", "sync", "rename", "remove", "sync_directory")


class PowerLoss(BaseException):
    pass


def is_interrupted(appender, start, step):
    steps = count()

    def before(operation):
        if operation in CHANGES and next(steps) >= step:
            raise PowerLoss

    appender.files.before = before
    try:
        appender.log.delete_before(start)
        retain(appender)
    except PowerLoss:
        return True
    finally:
        appender.files.before = None
    return False


@pytest.mark.sampled
@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize(("earlier", "start"), [(0, 60), (0, 65), (62, 65), (3, 60)])
def test_a_power_loss_at_any_step_of_a_trim_keeps_the_retained_records(earlier, start, is_full):
    template = with_lines()
    template.log.delete_before(earlier)
    retain(template)
    template.log.flush()
    template.files.release_locks()
    for step in count():
        for seed, keep in enumerate((0, 0.5, 0.5, 1)):
            appender = Appender(template.files.copy())
            if is_full:
                leave_free(appender, 6_000)
            was_interrupted = is_interrupted(appender, start, step)
            announced = appender.log.start_offset
            appender.files.power_loss(Random(4 * step + seed), keep=keep)
            appender.files.release_locks()
            again = Appender(appender.files)
            recovered = again.log.start_offset
            assert recovered in (announced, start)
            assert readable_lines(again) == list(range(recovered, LINES))
            again.directory.trash.free_some()
            retain(again)
            again.append(batch_of_lines(LINES))
            expected = list(range(recovered, LINES + 10))
            assert stored_lines(again.files) == readable_lines(again) == expected
        if not was_interrupted:
            break
    assert step > 10
