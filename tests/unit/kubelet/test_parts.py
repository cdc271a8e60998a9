"""The image, probes, names, certificates and volumes of the played cluster."""

import struct
from pathlib import Path

import pytest

from tests.cluster.kubelet.certificates import documented_certificates
from tests.cluster.kubelet.dns import answer
from tests.cluster.kubelet.image import read_image
from tests.cluster.kubelet.manifests import Pod, Probe
from tests.cluster.kubelet.probes import ProbeCount
from tests.cluster.kubelet.volumes import Volumes

DOCKERFILE = """FROM python AS build
ENV A=build
CMD ["build"]
FROM python
ENV PATH=/opt/millstream/bin:$PATH \\
    DATA=/var
ENTRYPOINT ["millstream"]
CMD ["serve"]
"""


def test_the_image_is_what_the_last_stage_says():
    image = read_image(DOCKERFILE, "/venv")
    assert image.environment["PATH"].startswith("/venv/bin:/usr/")
    assert image.environment["DATA"] == "/var"
    assert "A" not in image.environment
    assert image.command((), ()) == ("millstream", "serve")
    assert image.command((), ("format",)) == ("millstream", "format")
    assert image.command(("sh",), ()) == ("sh",)


def test_a_probe_decides_after_its_thresholds():
    count = ProbeCount(Probe(port=1, failures=2, successes=2))
    said = [count.note(one) for one in (True, True, False, True, False, False, True, True)]
    assert said == [None, True, True, True, True, False, False, True]


def question(name: str, kind: int) -> bytes:
    labels = b"".join(bytes([len(part)]) + part.encode() for part in name.split("."))
    return struct.pack(">HHHHHH", 7, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">BHH", 0, kind, 1)


def test_names_are_answered_with_addresses_or_denied():
    table = {"a.svc": ["10.0.0.1", "10.0.0.2"]}
    known = answer(question("A.svc", 1), table.get)
    assert struct.unpack_from(">HHHH", known) == (7, 0x8580, 1, 2)
    assert known.endswith(bytes([10, 0, 0, 2]))
    # There is such a name, but it has no IPv6 address.
    assert struct.unpack_from(">HHHH", answer(question("a.svc", 28), table.get))[1:] == (
        0x8580,
        1,
        0,
    )
    assert struct.unpack_from(">HHHH", answer(question("b.svc", 1), table.get))[1:] == (
        0x8583,
        1,
        0,
    )
    with pytest.raises(ValueError):
        answer(question("a.svc", 1)[:20], table.get)


def test_certificates_have_the_names_that_the_overlay_documents():
    text = "# Names:\n#   db-N: node-10N.c.internal db-N.dbs.NAMESPACE.svc db\n# and so on: N.\n"
    pod = Pod("db-2", {}, "dbs", 30, {}, {})
    [request] = documented_certificates(text, "logs", [pod])
    assert request.names == ["node-102.c.internal", "db-2.dbs.logs.svc", "db"]


def test_a_renewed_secret_reaches_the_folder_that_is_mounted(tmp_path: Path):
    volumes = Volumes(tmp_path, {"keys": {"a": b"1", "b": b"1"}})
    source = {"secret": {"secretName": "keys", "items": [{"key": "a", "path": "a.pem"}]}}
    folder = volumes.folder_of("pod", "tls", source, {})
    opened = (folder / "a.pem").open("rb")
    volumes.renew({"keys": {"a": b"2", "b": b"2"}})
    assert (folder / "a.pem").read_bytes() == b"2"
    assert opened.read() == b"1"
    assert [path.name for path in folder.iterdir() if not path.name.startswith("..")] == ["a.pem"]
    opened.close()


def test_only_claims_outlive_a_pod(tmp_path: Path):
    volumes = Volumes(tmp_path, {})
    claim, empty = {"claim": "data"}, {"emptyDir": {}}
    assert volumes.folder_of("p", "data", claim, {}) == volumes.folder_of("p", "data", claim, {})
    assert volumes.folder_of("p", "tmp", empty, {}) != volumes.folder_of("p", "tmp", empty, {})
    with pytest.raises(ValueError, match="not played"):
        volumes.folder_of("p", "host", {"hostPath": {"path": "/"}}, {})
