"""The campaign's archive: MinIO, which each node reaches through its own proxy."""

import os
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from tests.checker.archives import Manifest, published_head
from tests.fakes.s3_server import S3Server
from tests.fakes.store_proxy import StoreProxy

SETTINGS = {"archive.upload.ms": "2000", "archive.delete.delay.ms": "3000"}


class Archive:
    """Runs from its creation until ``close``."""

    def __init__(self, folder: Path, *, backups: bool) -> None:
        self._settings = SETTINGS | {"backup.interval.ms": "5000" if backups else "0"}
        self._stack = ExitStack()
        self.bucket = self._stack.enter_context(S3Server.minio(folder)).create_bucket()
        self._client = self.bucket.client()
        self.proxies: dict[str, StoreProxy] = {}
        # The nodes inherit the keys.
        os.environ.update(self.bucket.environment)

    def connect(self, node: str) -> dict[str, str]:
        """Start a node's proxy, and return the node's settings."""
        proxy = StoreProxy(self.bucket.endpoint, seed=len(self.proxies))
        self.proxies[node] = self._stack.enter_context(proxy)
        return self.bucket.through(proxy).settings | self._settings

    def requests(self, nodes: Iterable[str]) -> Counter[str]:
        """Return how many requests these nodes have sent, by HTTP method."""
        return sum((self.proxies[node].requests.copy() for node in nodes), Counter())

    def manifest(self, topic_id: bytes, partition: int) -> Manifest | None:
        """Return a partition's published manifest. Raises ValueError if it is defective."""
        key = published_head(self.bucket.keys(), topic_id, partition)
        return None if key is None else Manifest(key, self._read)

    def download(self, folder: Path) -> None:
        """Copy the bucket into a folder, while no node can change it."""
        were_down = [(proxy, proxy.down) for proxy in self.proxies.values()]
        for proxy, _ in were_down:
            proxy.down = True
        for key in self.bucket.keys():  # noqa: SIM118 - not a mapping
            if (data := self._read(key)) is not None:  # A deletion may have been in flight.
                (folder / key).parent.mkdir(parents=True, exist_ok=True)
                (folder / key).write_bytes(data)
        for proxy, was_down in were_down:
            proxy.down = was_down

    def _read(self, key: str) -> bytes | None:
        try:
            return bytes(self._client.get(key).bytes())
        except FileNotFoundError:
            return None

    def close(self) -> None:
        """Stop the proxies and the server."""
        self._stack.close()
