"""Runs MinIO, the proxy before it, and a node that archives through that proxy."""

import multiprocessing
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from tests.cluster.embedded_node import EmbeddedNode
from tests.fakes.s3_server import S3Bucket, S3Server
from tests.fakes.store_proxy import StoreProxy

_MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Servers:
    """An archive, and the folder of its node."""

    folder: Path
    bucket: S3Bucket
    proxy: StoreProxy
    minio_pid: int

    def yield_processors(self) -> None:
        """Let MinIO and the proxy use only idle processors, because a real store does not compete
        with the node. This has no effect without Linux's /proc."""
        with suppress(FileNotFoundError):  # Linux may divide CPU time among sessions first.
            Path(f"/proc/{self.minio_pid}/autogroup").write_text("19")
        for pid in (self.minio_pid, os.getpid()):
            for thread in Path(f"/proc/{pid}/task").glob("*"):
                if int(thread.name) != os.getpid():  # The node and the clients inherit from it.
                    os.sched_setscheduler(int(thread.name), os.SCHED_IDLE, os.sched_param(0))

    @contextmanager
    def node(self, **settings: Any) -> Iterator[EmbeddedNode]:
        """Run the node. Each start keeps its logs, but empties all its caches."""
        node = EmbeddedNode(self.folder, **{**self.bucket.settings, **settings})
        try:
            node.start()
            yield node
        finally:
            node.stop()


@contextmanager
def running_servers(delay_ms: int) -> Iterator[Servers]:
    """Run an empty archive in a temporary folder. It is in memory if the system allows, because a
    real store's writes do not delay the node's syncs."""
    memory = _MEMORY if _MEMORY.is_dir() else None
    with (
        tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
        tempfile.TemporaryDirectory(prefix="millstream-bench-", dir=memory) as store_folder,
        S3Server.minio(store_folder) as minio,
        StoreProxy(minio.endpoint) as proxy,
    ):
        proxy.delay_ms = delay_ms
        bucket = minio.create_bucket().through(proxy)
        # The node inherits this environment, and must not use the caller's own account.
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(bucket.environment)
        yield Servers(Path(folder, "node"), bucket, proxy, minio.pid)


def create_topic(address: str, name: str, configs: Mapping[str, str]) -> None:
    """Create a topic with one partition."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(name, 1, configs=configs)])
        admin.wait_for_topics([name])


def in_own_process[T](client: Callable[..., T], *arguments: Any) -> T:
    """Run a busy client where it does not share the interpreter lock with the proxy."""
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        return pool.apply(client, arguments)
