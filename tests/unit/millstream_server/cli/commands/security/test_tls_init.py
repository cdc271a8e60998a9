"""``millstream tls init``: its certificates, and the files that it must not replace."""

import ssl
from contextlib import suppress

import pytest

from millstream_server.cli.invocation.properties import read_properties_file
from millstream_server.cli.main import main
from millstream_server.node.config import settings
from millstream_server.node.config.sources import load_config
from millstream_server.runtime.network.tls import NodeTls


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "my tls\\é"


@pytest.fixture
def init(folder):
    return lambda *arguments: main(["tls", "init", "--dir", str(folder), *arguments])


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def strict_context(protocol, folder, stem):
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_verify_locations(folder / "ca.pem")
    context.load_cert_chain(folder / f"{stem}.pem", folder / f"{stem}.key")
    return context


def handshake(folder, server_stem, client_stem, host):
    """Return the client's certificate as the server sees it."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = strict_context(ssl.PROTOCOL_TLS_CLIENT, folder, client_stem)
    server = strict_context(ssl.PROTOCOL_TLS_SERVER, folder, server_stem)
    sides = client.wrap_bio(down, up, server_hostname=host), server.wrap_bio(up, down, True)
    for side in sides * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return sides[1].getpeercert()


def test_certificates_of_separate_runs_pass_strict_verification(init, folder):
    assert init("--cluster-id", "logs", "--node", "1=a.example.org:7000,10.0.0.1,::1") == 0
    assert init("--node", "2=B.example.org", "--client", "alice") == 0
    for host in ("a.example.org", "10.0.0.1", "::1"):
        subject = handshake(folder, "node-1", "client-alice", host)["subject"]
        assert subject == ((("commonName", "alice"),),)
    assert handshake(folder, "node-2", "node-1", "node-2.logs.millstream.internal")
    client = read_properties_file(str(folder / "client-alice.properties"))
    assert client["bootstrap.servers"] == "a.example.org:7000,b.example.org:9092"


def test_a_node_accepts_its_settings_and_only_the_owner_can_read_keys(init, folder):
    assert init() == 0
    config = load_config(str(folder / "node-1.properties"), {}, {}).config
    assert config.listeners == "127.0.0.1:9092"
    assert NodeTls.load(settings.tls_files(config), config.cluster_id, 1).names_host("localhost")
    assert [path.stat().st_mode & 0o777 for path in folder.glob("*.key")] == [0o600] * 3


def test_only_force_replaces_files_and_never_the_ca(init, folder):
    init()
    before = contents(folder)
    assert init("--node", "2=b", "--client", "dev") == 1
    assert init("--cluster-id", "other", "--force") == 1
    assert contents(folder) == before
    assert init("--client", "dev", "--force") == 0
    changed = {name for name, content in contents(folder).items() if content != before[name]}
    assert changed == {"client-dev.key", "client-dev.pem"}


@pytest.mark.parametrize(
    ("replacement", "message"),
    [(None, "incomplete"), ("node-1.key", "is not the key"), ("ca.pem", "corrupt")],
)
def test_an_unusable_ca_is_reported(init, folder, capsys, replacement, message):
    init()
    (folder / "ca.key").unlink()
    if replacement:
        (folder / "ca.key").write_bytes((folder / replacement).read_bytes())
    assert init("--client", "bob", "--force") == 1
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments",
    [
        "--node localhost",
        "--node 1=0.0.0.0",
        "--node 1=a:port",
        "--node 1=a --node 1=b",
        "--node 1=a,node-2.logs.millstream.internal",
        "--client node-1.logs.millstream.internal",
        "--client millstream-admin",
        "--client ../alice",
        "--cluster-id My_Cluster",
        "--expires 0d",
    ],
)
def test_invalid_arguments_create_nothing(init, folder, arguments):
    """CVE-2018-1288: a client of Kafka could act as a broker."""
    assert init(*arguments.split()) == 2
    assert not folder.exists()
