"""A real S3 server on loopback. Its clients always get an endpoint, a region and static keys, so
that none of them looks for a cloud's metadata service."""

import contextlib
import http.client
import itertools
import shutil
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from obstore.store import S3Store

from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.opening import open_store
from millstream_server.runtime.system.platform import exiting_with_parent
from tests.fakes.store_proxy import StoreProxy
from tests.waiting import wait_until

_START_ATTEMPTS = 5


@dataclass(frozen=True)
class S3Bucket:
    """A bucket, with everything that a client needs to reach it."""

    name: str
    endpoint: str
    region: str = "us-east-1"
    access_key: str = "millstream-test"
    secret_key: str = "millstream-test-secret"

    @property
    def url(self) -> str:
        return f"s3://{self.name}"

    @property
    def environment(self) -> dict[str, str]:
        """The variables that a node's process needs."""
        return {
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.access_key,
            "AWS_SECRET_ACCESS_KEY": self.secret_key,
        }

    @property
    def settings(self) -> dict[str, str]:
        """A node's settings. The keys must come from ``environment``."""
        return {
            "archive.url": self.url,
            "archive.endpoint": self.endpoint,
            "archive.region": self.region,
        }

    def through(self, proxy: StoreProxy) -> "S3Bucket":
        return replace(self, endpoint=proxy.endpoint)

    def open(self, prefix: str = "", **options) -> ObjectStore:
        return open_store(f"{self.url}/{prefix}", environment=self.environment, **options)

    def client(self) -> S3Store:
        """Return obstore's own client, which has blocking methods."""
        return S3Store(
            self.name,
            endpoint=self.endpoint,
            aws_endpoint_url_s3=self.endpoint,
            region=self.region,
            access_key_id=self.access_key,
            secret_access_key=self.secret_key,
            client_options={"allow_http": True},
        )

    def keys(self) -> list[str]:
        return sorted(meta["path"] for meta in self.client().list().collect())


class S3Server:
    """A running MinIO server."""

    def __init__(self, data: Path, endpoint: str, pid: int) -> None:
        self.endpoint = endpoint
        self.pid = pid
        self._data = data
        self._numbers = itertools.count(1)

    @classmethod
    @contextlib.contextmanager
    def minio(cls, folder: Path | str) -> Iterator["S3Server"]:
        """Run MinIO with its files in ``folder``."""
        folder = Path(folder).absolute()
        folder.mkdir(parents=True, exist_ok=True)
        # MinIO cannot choose its port, and another process may take the one that was free.
        for _ in range(_START_ATTEMPTS):
            with socket.create_server(("127.0.0.1", 0)) as free:
                address = f"127.0.0.1:{free.getsockname()[1]}"
            with _start(folder, address) as process:
                try:
                    if _becomes_ready(process, folder / "minio.log", address):
                        yield cls(folder / "data", f"http://{address}", process.pid)
                        return
                finally:
                    process.kill()
        raise RuntimeError(f"MinIO did not start: {(folder / 'minio.log').read_text()}")

    def create_bucket(self, name: str = "") -> S3Bucket:
        """obstore cannot create buckets, but MinIO treats every folder as one."""
        name = name or f"bucket-{next(self._numbers)}"
        (self._data / name).mkdir(exist_ok=True)
        return S3Bucket(name, self.endpoint)

    def unfinished_uploads(self) -> set[str]:
        """Return the ids of the multipart uploads in all buckets."""
        while True:
            with contextlib.suppress(FileNotFoundError):
                return {path.name for path in self._data.glob(".minio.sys/multipart/*/*")}


def _start(folder: Path, address: str) -> subprocess.Popen:
    program = shutil.which("minio")
    if program is None:
        raise FileNotFoundError("minio is not installed (conda-forge: minio-server)")
    options = ["--address", address, "--certs-dir", str(folder / "certificates")]
    command, descriptors = exiting_with_parent([program, "server", *options, str(folder / "data")])
    environment = {
        "HOME": str(folder),
        "MINIO_ROOT_USER": S3Bucket.access_key,
        "MINIO_ROOT_PASSWORD": S3Bucket.secret_key,
        "MINIO_SITE_REGION": S3Bucket.region,
        "MINIO_UPDATE": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_SCANNER_SPEED": "slowest",
        # Without this, MinIO allocates gigabytes of buffers at startup.
        "MINIO_CI_CD": "on",
    }
    with open(folder / "minio.log", "w") as log:
        return subprocess.Popen(
            command,
            env=environment,
            stdout=log,
            stderr=log,
            pass_fds=descriptors,
            start_new_session=True,
        )


def _becomes_ready(process: subprocess.Popen, log: Path, address: str) -> bool:
    def is_ready() -> bool:
        if f"API: http://{address}" not in log.read_text():
            return False
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200

    wait_until(lambda: process.poll() is not None or is_ready(), "MinIO to start")
    return process.poll() is None
