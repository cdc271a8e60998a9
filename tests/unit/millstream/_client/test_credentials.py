"""Clients that outlive their certificates."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from millstream import Admin, AsyncAdmin, InvalidConfigError
from millstream._client.config import ClientConfig
from millstream._client.credentials import Credentials
from tests.fakes.broker import FakeCluster
from tests.fakes.certificate_authority import LOOPBACK, Authority


class Secured:
    """A broker that trusts the client certificates of one CA, and a client's TLS files."""

    def __init__(self, folder: Path) -> None:
        self.first, self.second = Authority(folder / "first"), Authority(folder / "second")
        self.certificate, self.key = folder / "client.pem", folder / "client.key"
        self.cluster = FakeCluster()
        (self.broker,) = self.cluster.brokers
        self._served = self.first.issue("broker", *LOOPBACK)
        self.renew(self.first)
        self.trust(self.first)

    def trust(self, authority: Authority) -> None:
        """Accept only clients of this CA after the next start."""
        certificate, key = (path.read_bytes() for path in self._served)
        self.broker.credentials = grpc.ssl_server_credentials(
            [(key, certificate)], authority.ca.read_bytes(), require_client_auth=True
        )

    def renew(self, authority: Authority) -> None:
        """Give the client a certificate that is signed by this CA."""
        certificate, key = authority.issue("client")
        self.certificate.write_bytes(certificate.read_bytes())
        self.key.write_bytes(key.read_bytes())

    @property
    def options(self) -> dict[str, Any]:
        """Return the settings for a client."""
        return {
            "bootstrap_servers": self.cluster.bootstrap,
            "security_protocol": "SSL",
            "ssl_ca_location": str(self.first.ca),
            "ssl_certificate_location": str(self.certificate),
            "ssl_key_location": str(self.key),
            "default_api_timeout_ms": 20_000,
        }


@pytest.fixture
def secured(tmp_path: Path) -> Iterator[Secured]:
    made = Secured(tmp_path)
    with made.cluster:
        yield made


def test_a_client_connects_again_with_its_renewed_certificate(secured: Secured) -> None:
    with Admin(**secured.options) as admin:
        admin.describe_cluster()
        secured.broker.stop()
        secured.renew(secured.second)
        secured.trust(secured.second)
        secured.broker.start()
        admin.describe_cluster()


async def test_so_does_an_asyncio_client(secured: Secured) -> None:
    async with AsyncAdmin(**secured.options) as admin:
        await admin.describe_cluster()
        secured.broker.stop()
        secured.renew(secured.second)
        secured.trust(secured.second)
        secured.broker.start()
        await admin.describe_cluster()


@pytest.mark.parametrize("spoilt", ["half written", "another key", "gone"])
def test_spoilt_files_take_no_working_certificate_away(secured: Secured, spoilt: str) -> None:
    with Admin(**secured.options) as admin:
        secured.broker.stop()
        match spoilt:
            case "half written":
                secured.certificate.write_bytes(secured.certificate.read_bytes()[:100])
            case "another key":
                secured.key.write_bytes(secured.second.issue("other")[1].read_bytes())
            case "gone":
                secured.key.unlink()
        secured.broker.start()
        admin.describe_cluster()


def test_files_that_cannot_be_read_at_first_are_told(secured: Secured) -> None:
    secured.key.unlink()
    with pytest.raises(InvalidConfigError, match=r"cannot read .*client\.key"):
        Admin(**secured.options)


def test_the_error_for_a_missing_relative_path_names_the_working_directory() -> None:
    config = ClientConfig.resolve(
        {
            "bootstrap.servers": "127.0.0.1:1",
            "security.protocol": "SSL",
            "ssl.ca.location": "no/ca.pem",
        }
    )
    with pytest.raises(InvalidConfigError, match="relative to the working directory"):
        Credentials(config).context()
