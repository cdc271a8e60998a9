"""``millstream up --secure``, run as a user would."""

import json
import re
import shlex
import subprocess
import sys
from contextlib import contextmanager

import pytest

from millstream import Admin, AlertRule, MillstreamError, Producer, UnauthenticatedError
from millstream_server.cli.invocation.failures import sentence_of
from millstream_server.cli.invocation.properties import read_properties_file
from tests.fakes.first_attempt import await_first_attempt
from tests.fakes.interfaces import ports_in_a_row

pytestmark = pytest.mark.full

SECRETS = ("admin.token", "ca.key", "cluster.secret")


def error_of(*arguments):
    """Run a command that fails to start a node. In this process, it would configure logging."""
    command = [sys.executable, "-m", "millstream_server.cli", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1
    return done.stderr


@contextmanager
def up(folder, *options, last_line="OTLP_HEADERS"):
    """Run the command, and yield its announcement."""
    with ports_in_a_row(2) as port:
        command = [sys.executable, "-m", "millstream_server.cli", "up", "--data", str(folder)]
        command += ["--port", str(port), "-X", "admin.listener=", *options]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                text = ""
                while last_line not in text:
                    line = process.stdout.readline()
                    assert line, text
                    text += line
                yield text
            finally:
                process.terminate()
        assert process.returncode == 0


def exported(text):
    (path,) = shlex.split(re.search(r"export MILLSTREAM_CONFIG=(.*)", text)[1])
    return read_properties_file(path)


def test_an_existing_folder_is_secured_and_stays_secured(tmp_path, monkeypatch):
    await_first_attempt(monkeypatch)
    folder = tmp_path / "my data"
    with up(folder, "--format", "jsonl", last_line="bootstrapServers") as text:
        with Admin(bootstrap_servers=json.loads(text)["bootstrapServers"]) as admin:
            secret = admin.create_token("early").secret
            admin.create_topics(["kept"])
        assert error_of("up", "--secure", "--data", str(folder), "-X", "listeners=127.0.0.1:0")
        assert not (folder / "security").exists()

    with up(folder, "--secure") as text:
        settings = exported(text)
        anonymous = {key: value for key, value in settings.items() if key != "token.file"}
        with Admin(settings) as admin:
            assert [topic.name for topic in admin.list_topics()] == ["kept"]
        with Admin(anonymous, token=secret) as admin:
            assert not admin.list_topics()
        with pytest.raises(UnauthenticatedError):
            Admin(anonymous, default_api_timeout_ms=2000)
        address = {"bootstrap.servers": settings["bootstrap.servers"]}
        for forgetful, setting in (
            (address, "security.protocol=SSL"),
            ({**address, "security.protocol": "SSL"}, "set ssl.ca.location"),
        ):
            with pytest.raises(MillstreamError, match=setting) as caught:
                Admin(forgetful, default_api_timeout_ms=1000)
            assert "millstream up" not in sentence_of(caught.value, "")
    kept = {name: (folder / "security" / name).read_text() for name in SECRETS}
    assert kept["admin.token"].strip() not in text
    for name in ("", *kept):
        assert not (folder / "security" / name).stat().st_mode & 0o077

    for command in ("up", "serve"):
        assert "was secured" in error_of(
            command, "--data", str(folder), "-X", "listeners=127.0.0.1:0"
        )

    with up(folder, "--secure", "--sample") as text, Admin(exported(text)) as admin:
        assert "logs.shop" in [topic.name for topic in admin.list_topics()]
    assert kept == {name: (folder / "security" / name).read_text() for name in kept}


def test_a_secure_cluster_of_processes_issues_tokens_as_soon_as_it_is_up(tmp_path):
    with up(tmp_path, "--secure", "--brokers", "1") as text:
        settings = exported(text)
        with Admin(settings) as admin:
            admin.create_token("first")
            assert admin.describe_caller().authorization_mode == "enforce"
        with Producer(settings) as producer:
            producer.send_and_wait("logs", b"hello")


@pytest.mark.parametrize("options", [(), ("--brokers", "1")])
def test_securing_a_folder_says_how_to_adopt_its_alert_rules(tmp_path, capfd, options):
    with (
        up(tmp_path, *options, "--format", "jsonl", last_line="bootstrapServers") as text,
        Admin(bootstrap_servers=json.loads(text)["bootstrapServers"]) as admin,
    ):
        admin.create_alert(AlertRule("early", "@logs", above=0))
    assert "no owner" not in capfd.readouterr().err
    with up(tmp_path, *options, "--secure"):
        assert re.search("1 alert rule has no owner.*alert adopt --all", capfd.readouterr().err)
