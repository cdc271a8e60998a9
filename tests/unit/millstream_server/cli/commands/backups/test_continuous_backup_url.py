"""``--force`` discards records only in the store that the command's URL leads to."""

from random import Random

import pytest

from millstream.v1.backup_service_pb2 import BeginBackupResponse
from millstream_server.archive.backup_objects.point import BackupPoint
from millstream_server.archive.backup_objects.points import publish_point, write_point
from millstream_server.archive.store.opening import open_store
from millstream_server.cli.commands.backups.client import update_continuous

ROOT = "cluster/archive"
CUT_MS = 2_000


class RecordingClient:
    def __init__(self, sequence=0):
        self.sequence = sequence
        self.forced = []

    async def begin(self, url, *, force=False):
        self.forced.append(force)
        return BeginBackupResponse(
            url=url, root=ROOT, is_continuous=True, cut_ms=CUT_MS, sequence=self.sequence
        )


async def url_with_point(folder, cut_ms):
    store = open_store(f"file://{folder}")
    point = BackupPoint(cluster_id="cluster", sequence=1, cut_ms=cut_ms, metadata=b"", topics=())
    await publish_point(store, ROOT, await write_point(store, ROOT, point, Random(0)), point)
    await store.close()
    return store.url


@pytest.mark.parametrize(
    ("sequence", "copy_ms"), [(0, CUT_MS - 1), (2, CUT_MS + 1)], ids=["earlier time", "jump back"]
)
async def test_force_for_an_older_copy_of_the_archive_spares_the_continuous_backup(
    tmp_path, sequence, copy_ms
):
    client = RecordingClient(sequence)
    url = await url_with_point(tmp_path, copy_ms)
    assert await update_continuous(client, url, force=True) is None
    assert client.forced == [False]


@pytest.mark.parametrize(("force", "forced"), [(False, [False]), (True, [False, True])])
async def test_the_archives_own_url_updates_the_continuous_backup(tmp_path, force, forced):
    client = RecordingClient()
    url = await url_with_point(tmp_path, CUT_MS)
    assert await update_continuous(client, url, force=force) is not None
    assert client.forced == forced


async def test_force_without_a_url_needs_one_round():
    client = RecordingClient()
    assert await update_continuous(client, "", force=True) is not None
    assert client.forced == [True]
