"""The parts of ``millstream setup`` that need no root. test_one_server.py runs the commands."""

import socket
import subprocess
import sys
import tomllib

import pytest

from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.invocation import properties
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import properties_of
from millstream_server.cli.main import main
from millstream_server.installer import installation, node_settings, systemd
from millstream_server.installer.assignments import with_toml_settings, with_variables
from millstream_server.installer.installation import read_https_files, with_settings
from millstream_server.installer.invitation import Invitation
from millstream_server.installer.ship import input_variables
from millstream_server.node.files.data_folder import FolderIdentity
from tests.fakes.certificate_authority import Authority
from tests.programs import installed
from tests.repository import ROOT

INVITATION = Invitation("logs.example.org:9092", "-----BEGIN CERTIFICATE-----\nMIIB\n", "s3cret")


def contents(folder):
    return {path.name: path.read_text() for path in folder.iterdir()}


def test_the_package_has_the_units_of_the_repository():
    assert contents(systemd.UNITS) == contents(ROOT / "deploy/systemd"), "copy the changed units"


@pytest.mark.slow
def test_systemd_accepts_the_printed_units(tmp_path, capsys):
    analyze = installed("systemd-analyze", "systemd")
    for name in contents(systemd.UNITS):
        assert main(["setup", "unit", name]) == 0
        (tmp_path / name).write_text(capsys.readouterr().out)
    assert f"ExecStart={sys.executable} " in (tmp_path / "millstream.service").read_text()
    command = [analyze, "verify", *tmp_path.iterdir()]
    verified = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "millstream" not in verified.stderr


def test_an_unknown_unit_is_rejected_with_the_known_names(capsys):
    assert main(["setup", "unit", "../server.py"]) == 2
    assert "millstream-ship.service" in capsys.readouterr().err


def test_changing_settings_keeps_comments_and_tables():
    text = '# Ours\nlog.retention.ms=1\n\n[jwt]\nissuer = "x"\nlog.retention.ms = 2'
    changed = with_toml_settings(text, {"log.retention.ms": "30d", "broker.rack": 'a\\"'})
    assert changed.startswith("# Ours\n")
    assert tomllib.loads(changed) == {
        "log": {"retention": {"ms": "30d"}},
        "broker": {"rack": 'a\\"'},
        "jwt": {"issuer": "x", "log": {"retention": {"ms": 2}}},
    }


@pytest.mark.parametrize(
    "text",
    [
        "[log.retention]\nms = 1  # Ours\n",
        '"log.retention.ms" = 1\n',
        "log.level = 'info'\nnode.id = 3\nlog.retention.ms = 1\nlog.retention.bytes = 4\n",
        "[log]\n'retention.ms' = 1\n",
    ],
)
def test_a_setting_is_changed_where_it_is_defined(text):
    assert with_toml_settings(text, {"log.retention.ms": "2"}) == text.replace("1", '"2"')


def test_new_settings_are_dotted_keys_in_their_order():
    changed = with_toml_settings("# Ours\n", {"a.b.c": "1", "d": "2", "a.b.e": "3"})
    assert changed == '# Ours\na.b.c = "1"\nd = "2"\na.b.e = "3"\n'


def test_a_new_setting_that_conflicts_with_a_table_is_rejected():
    with pytest.raises(CommandError, match="edit the file yourself"):
        with_toml_settings("[log.retention]\nbytes = 1\n", {"log.retention.ms": "2"})


def test_variables_are_escaped_and_others_are_kept():
    changed = with_variables("A=1\nAB=2", {"A": 'x"$y', "C": ""})
    assert changed == 'A="x\\"\\$y"\nAB=2\nC=""\n'


@pytest.mark.parametrize("previous", ["", 'LOG_TOPIC="logs"\n#LOG_FILES=/a.log\n'])
def test_the_default_inputs_have_the_journal_unless_rsyslog_copies_it_to_them(previous):
    for is_copied, option in ((False, "--journal"), (True, "")):
        variables = input_variables([], previous, journal=False, is_journal_copied=is_copied)
        assert variables == {"LOG_JOURNAL": option, "LOG_JOURNAL_DETECTED": option}
    assert "--journal" not in systemd.unit_text("millstream-ship.service").partition("[Unit]")[2]


@pytest.mark.parametrize(
    ("was_copied", "before", "after"), [(False, "--journal", ""), (True, "", "--journal")]
)
def test_a_repeated_run_notices_a_change_of_rsyslog_unless_the_file_was_edited(
    was_copied, before, after
):
    def run(text, is_copied):
        variables = input_variables([], text, journal=False, is_journal_copied=is_copied)
        return with_variables(text, variables)

    first = run("", was_copied)
    assert f'LOG_JOURNAL="{before}"' in first
    assert f'LOG_JOURNAL="{after}"' in run(first, not was_copied)
    edited = with_variables(first, {"LOG_JOURNAL": after})
    assert run(edited, was_copied) == edited


@pytest.mark.parametrize(
    ("patterns", "journal", "variables"),
    [
        ([], False, {}),
        (["/b/*"], False, {"LOG_FILES": "'/b/*'", "LOG_JOURNAL": ""}),
        (["/b/*"], True, {"LOG_FILES": "'/b/*'", "LOG_JOURNAL": "--journal"}),
        ([], True, {"LOG_FILES": "", "LOG_JOURNAL": "--journal"}),
    ],
)
@pytest.mark.parametrize("previous", ['LOG_FILES="/a.log"\n', "LOG_JOURNAL=--journal\n"])
def test_named_inputs_are_kept_until_others_are_named(patterns, journal, variables, previous):
    assert (
        input_variables(patterns, previous, journal=journal, is_journal_copied=False) == variables
    )


def test_an_invitation_survives_wrapping():
    word = INVITATION.encode()
    assert Invitation.decode(f" {word[:50]}\n{word[50:]}\n") == INVITATION


def test_every_partial_invitation_is_rejected():
    word = INVITATION.encode().rstrip("=")
    for length in range(len(word)):
        with pytest.raises(UsageError, match="invitation"):
            Invitation.decode(word[:length])


def test_a_renewal_keeps_the_https_port_and_a_new_port_moves_it():
    settings = node_settings.first_settings("logs.example.org", "c", 1, ["192.0.2.1"])
    text, config = with_settings("", settings)
    text, config = with_settings(text, node_settings.https_settings(config, 8443))
    assert config.console_url == "https://logs.example.org:8443"
    assert node_settings.https_settings(config, None) == {}
    _, config = with_settings(text, node_settings.https_settings(config, 443))
    assert config.listeners == "0.0.0.0:9092,HTTPS://0.0.0.0:443"
    assert config.console_url == "https://logs.example.org"


@pytest.mark.parametrize(
    ("addresses", "bound"),
    [(["192.0.2.1"], "0.0.0.0"), (["2001:db8::1"], "[::]"), (["192.0.2.1", "2001:db8::1"], "[::]")],
)
def test_a_server_listens_on_ipv6_if_its_name_has_such_an_address(
    tmp_path, monkeypatch, addresses, bound
):
    found = [(0, 0, 0, "", (address, 0)) for address in addresses]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
    monkeypatch.setattr(installation, "NODE_FILE", tmp_path / "node.toml")
    monkeypatch.setattr(installation, "_first_identity", lambda: FolderIdentity("c", 1))
    _, config = with_settings(installation.starting_text("logs.example.org"), {})
    assert (config.listeners, config.kafka_listener) == (f"{bound}:9092", f"{bound}:9093")


def test_a_certificate_with_another_key_is_rejected(tmp_path):
    authority = Authority(tmp_path)
    certificate, _ = authority.issue("one")
    _, key = authority.issue("other")
    with pytest.raises(UsageError, match="a certificate chain and its key"):
        read_https_files(certificate, key)


def test_root_uses_the_admin_token_only_for_its_own_server(tmp_path, monkeypatch):
    assert str(layout.SECURITY.admin_settings_path) == properties.SERVER_ADMIN_FILE
    file = tmp_path / "admin.properties"
    file.write_text("bootstrap.servers=logs.example.org:9092\ntoken.file=admin.token\n")
    monkeypatch.setattr(properties, "SERVER_ADMIN_FILE", str(file))
    monkeypatch.setattr("os.geteuid", lambda: 0)
    home = {"XDG_STATE_HOME": str(tmp_path)}
    assert properties_of({}, home)["token.file"] == "admin.token"
    for options, variables in (
        ({"bootstrap_servers": ["other:9092"]}, {}),
        ({"properties": ["bootstrap.servers=other:9092"]}, {}),
        ({"properties": ["metadata.broker.list=other:9092"]}, {}),
        ({}, {"MILLSTREAM_BOOTSTRAP_SERVERS": "other:9092"}),
        ({}, {"MILLSTREAM_TOKEN": "mine"}),
    ):
        assert "token.file" not in properties_of(options, home | variables)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert "token.file" not in properties_of({}, home)


def test_a_ca_implies_tls_unless_a_protocol_is_given():
    ca = ["ssl.ca.location=ca.pem"]
    assert properties_of({"properties": ca}, {})["security.protocol"] == "SSL"
    chosen = {"properties": [*ca, "security.protocol=SASL_SSL"]}
    assert properties_of(chosen, {})["security.protocol"] == "SASL_SSL"
