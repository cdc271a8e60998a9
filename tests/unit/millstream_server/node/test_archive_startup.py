"""A node's archive settings, and its check of the archive at startup."""

import contextlib

import pytest
from structlog.testing import capture_logs

from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.formatting.format import format_folder, inspect_peers
from millstream_server.node.node import Node, NodeStartError
from millstream_server.runtime.system.production import SystemClock, SystemFiles
from tests.fakes.store_proxy import StoreProxy
from tests.waiting import until


@contextlib.asynccontextmanager
async def ready_node(folder, settings):
    fixed = {"data.dir": str(folder / "data"), "listeners": "127.0.0.1:0", "admin.listener": ""}
    config = load_config(None, {}, fixed | settings).config
    if not (folder / "data").exists():
        await format_folder(config, SystemFiles(), lambda: "c", inspect_peers)
    node = Node(config, clock=SystemClock(), files=SystemFiles())
    try:
        await node.start()
        await node.become_ready()
        yield node
    finally:
        await node.stop()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"archive.url": "/mnt/archive"}, "file:///FOLDER"),
        ({"archive.url": "file://archive"}, "absolute path"),
        ({"archive.url": "http://minio:9000/logs"}, "belongs in archive.endpoint"),
        ({"archive.url": "s3://minio:9000/logs"}, "belongs in archive.endpoint"),
        ({"archive.url": "s3://id:Hunter2/x@logs"}, "must not contain credentials"),
        ({"archive.url": "az://logs?sig=Hunter2"}, "must not contain credentials"),
        ({"archive.url": "s3://logs/a//b"}, "an empty part"),
        ({"archive.endpoint": "minio:9000"}, "http://HOST:PORT"),
        ({"archive.endpoint": "http://minio:99999"}, "http://HOST:PORT"),
        ({"archive.endpoint": "http://id:Hunter2@minio"}, "without credentials"),
        ({"archive.url": "file:///a", "archive.endpoint": "http://minio"}, "applies only to"),
    ],
)
def test_an_invalid_archive_location_is_rejected_without_printing_secrets(settings, message):
    with pytest.raises(ConfigError, match=message) as caught:
        load_config(None, {}, settings)
    assert "Hunter2" not in str(caught.value)


@pytest.mark.slow
async def test_only_an_archive_that_was_never_used_prevents_the_start(
    tmp_path, s3_bucket, monkeypatch
):
    for name, value in s3_bucket.environment.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(NodeStartError, match=r"the bucket does not exist.*create the bucket"):
        async with ready_node(tmp_path, s3_bucket.settings | {"archive.url": "s3://absent"}):
            pass

    async def archive_id():
        return (await node.current_image()).archive.archive_id

    async with ready_node(tmp_path, s3_bucket.settings) as node:
        marker = f"c/markers/{await until(archive_id, pause_s=0.05)}.json"
    keys = s3_bucket.keys()
    assert [key for key in keys if "/presence/" not in key] == [marker]

    with StoreProxy(s3_bucket.endpoint) as proxy, capture_logs() as logs:
        proxy.down = True
        async with ready_node(tmp_path, s3_bucket.through(proxy).settings):
            await until(lambda: any("is unreachable" in log.get("reason", "") for log in logs))
