"""A log is seeded with its newest records and then grows backwards, with crashes at every step."""

from contextlib import closing

import pytest

from millstream_server.storage.model.errors import LogChangedError
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.restoring.loading import load_segment
from millstream_server.storage.restoring.prepending import prepend
from millstream_server.storage.restoring.seeding import LogSeed
from tests.fakes.sealed_logs import UNMERGED, crashes_during, reopened, stray_files
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender
from tests.fakes.transactional_logs import batches_of, committed_rows, marker, transactional

SEAM, END = 6, 10
ABORTED = [(1, 0, 1), (3, 5, 6), (5, 9, 10)]


@pytest.fixture
def original():
    """One aborted transaction lies below the seam, one crosses it, and one is open at the end."""
    appender = Appender()
    appender.append(transactional([(b"k", b"aborted")], 1), marker(1, 1, committed=False))
    appender.append(transactional([(b"k", b"a"), (b"k", b"b")], 2), marker(2, 1, committed=True))
    appender.append(transactional([(b"k", b"aborted")], 3), epoch=2)
    appender.log.sealer.roll()
    appender.append(marker(3, 1, committed=False), transactional([(b"k", b"c")], 4), epoch=3)
    appender.append(marker(4, 1, committed=True), transactional([(b"k", b"open")], 5), epoch=3)
    return appender


def seed(target, original, start=0, seam=SEAM):
    log = original.log
    new = LogSeed(target.directory, log.key, target.config)
    snapshot = ProducerSnapshot(log.producers, log.aborted).before(seam)
    new.begin(EvictedPart.of(log.epochs, start, seam, 1_000), snapshot)
    new.append(batch for header, batch in batches_of(log) if header.base_offset >= seam)
    new.abort_open_transactions(99, 2_000)
    new.commit()
    return target


def download(target, original):
    """Return a job that prepends the original's first segment."""
    first = original.log.segments.all[0]
    sources = (first.paths[0], *first.paths[3:])
    paths = [f"{target.folder}/{number}.tmp" for number in range(len(sources))]
    for source, path in zip(sources, paths, strict=True):
        with closing(target.files.open(path, create=True)) as file:
            file.write(0, (original.files.content(source),))
            file.sync()
    older = load_segment(target.log, first.name, paths)
    return lambda: prepend(target.log, older, original.log.aborted_between(0, SEAM))


def values(log):
    return [value for _, _, value in committed_rows(log)]


def test_a_crash_during_seeding_leaves_the_whole_log_or_none(original):
    target = Appender()
    for disk in crashes_during(target.files, lambda: seed(target, original)):
        again = Appender(disk)
        if is_new := again.directory.is_new(original.log.key):
            seed(again, original)
        log = again.log
        assert (log.start_offset, log.local_start_offset, log.end_offset) == (0, SEAM, END + 1)
        assert log.epochs.entries == (*original.log.epochs.entries, (99, END))
        assert (list(log.aborted), log.stable_offset(END + 1)) == (ABORTED[1:], END + 1)
        assert again.directory.cut_logs == []
    assert not is_new


def test_seeding_leaves_out_the_records_below_the_start_offset(original):
    target = reopened(seed(Appender(), original, start=3, seam=0))
    assert (target.log.start_offset, values(target.log)) == (3, [b"b", b"c"])
    assert target.files.content(target.log.segments.all[0].store.path).count(b"aborted") == 1


def test_a_log_whose_folder_was_lost_is_not_seeded_again(original):
    target = seed(Appender(), original)
    target.append(epoch=100)
    target.files.remove_tree(target.folder)
    assert not reopened(target).directory.is_new(original.log.key)


@pytest.mark.slow
@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_crash_while_prepending_never_reveals_an_aborted_record(original, is_sealed):
    target = seed(Appender(), original)
    if is_sealed:
        seal(original.log, UNMERGED)
    for disk in crashes_during(target.files, download(target, original)):
        again = Appender(disk)
        assert again.directory.cut_logs == stray_files(again) == []
        if is_pending := again.log.has_evicted:
            download(again, original)()
        assert (values(again.log), list(again.log.aborted)) == ([b"a", b"b", b"c"], ABORTED)
    assert not is_pending
    assert target.log.sealer.has_sealed == is_sealed


def test_a_trim_during_a_download_discards_the_older_segment(original):
    target = seed(Appender(), original)
    job = download(target, original)
    target.log.delete_before(SEAM)
    with pytest.raises(LogChangedError):
        job()
    assert values(target.log) == [b"c"]
