"""Checks the SDKs' published material: first steps and test vectors."""

import re
import shutil
import subprocess

import pytest

from millstream import Admin
from millstream.record import decompress, parse_header
from tests.programs import QUICK_JVM, quick_jvm_environment
from tests.repository import ROOT
from tests.sdks import vectors
from tests.sdks.driver import decoded
from tests.sdks.languages import LANGUAGES, build

_BLOCK = re.compile(r"(.*?)^```(\w+)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_JAVA_VERSION = re.compile(r"<artifactId>millstream</artifactId>\s*<version>[^<]+")


def _java_version():
    return _JAVA_VERSION.search((ROOT / "client_sdk/java/pom.xml").read_text())[0]


def copy_sources(target, *folders):
    """The SDKs as a fresh clone has them, without build outputs."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *folders]
    for name in subprocess.check_output(command, cwd=ROOT, text=True).splitlines():
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, target / name)


@pytest.mark.full
# The first steps in Python are in the manual, which tests/cluster/test_manual.py runs.
@pytest.mark.parametrize("language", sorted(set(LANGUAGES) - {"python"}), indirect=True)
def test_the_readme_leads_to_a_first_record(language, manual, millstream_cluster, tmp_path):
    clone, project = tmp_path / "clone", tmp_path / "project"
    copy_sources(clone, "protos", f"client_sdk/{language}")
    project.mkdir()
    readme = manual[f"client_sdk/{language}/README.md"]
    # A released page depends on the Java SDK of its own version.
    readme = _JAVA_VERSION.sub(_java_version(), readme)
    readme = readme.replace("127.0.0.1:9092", millstream_cluster.bootstrap_servers)
    section = readme.partition("## First record\n")[2].partition("\n## ")[0]
    *steps, (_, last_kind, expected) = _BLOCK.findall(section)
    for before, kind, code in steps:
        if kind == "sh":
            environment = {**quick_jvm_environment(), "MILLSTREAM": str(clone)}
            printed = subprocess.check_output(
                ["bash", "-ec", code], cwd=project, env=environment, text=True
            )
        else:
            path = project / re.findall(r"`([\w/.-]+\.\w+)`", before)[-1]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(code)
    assert last_kind == "text"
    assert printed.endswith(expected)


@pytest.mark.full
@pytest.mark.parametrize("language", ["java"], indirect=True)
def test_the_examples_send_lines_and_read_them_in_a_group(language, millstream_cluster):
    sdk = build(language, "driver").parents[1]
    jars = (sdk / "build/classpath").read_text()
    java = ["java", *QUICK_JVM, "-cp", f"target/classes:target/test-classes:{jars}"]
    where = [millstream_cluster.bootstrap_servers, "lines"]
    subprocess.run([*java, "SendLines", *where], cwd=sdk, input=b"one\ntwo\n", check=True)
    command = [*java, "ReadInGroup", *where, "printers"]
    with subprocess.Popen(command, cwd=sdk, stdout=subprocess.PIPE) as reader:
        try:
            assert {reader.stdout.readline(), reader.stdout.readline()} == {b"one\n", b"two\n"}
        finally:
            reader.terminate()
    with Admin(bootstrap_servers=millstream_cluster.bootstrap_servers) as admin:
        assert not admin.describe_groups(["printers"])[0].members


def test_the_vectors_are_what_python_encodes():
    for stored, made in zip(vectors.stored(), vectors.made(), strict=True):
        batches, made_batches = stored.pop("batches"), made.pop("batches")
        assert (stored, batches["none"]) == (made, made_batches["none"])
        assert batches.keys() == made_batches.keys()
        for batch in map(decoded, batches.values()):
            header = parse_header(batch)
            payload = decompress(header.codec, batch[header.payload_start :])
            assert payload == decoded(made["payload"])
