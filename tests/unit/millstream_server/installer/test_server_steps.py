"""The order and the conditions of the steps of ``millstream setup server``, without root."""

from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest

from millstream import Acl, AclFilter
from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.commands.security.grants import granted_acls
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output
from millstream_server.installer import backups, installation, node_settings, server
from tests.security.secured import secured_cluster

BUCKET = "s3://backups/logs"


@pytest.fixture
def installed(tmp_path, monkeypatch):
    """An installed server. ``starts`` has the text of the environment file at each restart."""
    file = tmp_path / "variables"
    file.touch()
    machine = SimpleNamespace(starts=[], settings=node_settings.first_settings("localhost", "c", 1))

    def restart(unit, advice=""):
        if unit == "millstream.service":
            machine.starts.append(file.read_text())

    systemd = create_autospec(server.systemd)
    systemd.restart.side_effect = restart
    for module in (server, backups):
        monkeypatch.setattr(module, "systemd", systemd)
    monkeypatch.setattr(layout, "VARIABLES_FILE", file)
    texts = [""]
    monkeypatch.setattr(installation, "write_settings", texts.append)
    monkeypatch.setattr(
        installation,
        "starting_text",
        lambda _: installation.with_settings(texts[-1], machine.settings)[0],
    )
    for name in ("needs_formatting", "install_security"):
        monkeypatch.setattr(installation, name, lambda *_: False)
    for name in ("_wait_for_port", "_check_logins", "_warn_of_new_ca"):
        monkeypatch.setattr(server, name, lambda *_: None)
    return machine


@pytest.mark.parametrize(("backup", "settings"), [(BUCKET, {}), ("", {"restore.from": BUCKET})])
def test_the_node_restarts_with_new_credentials_for_a_bucket(
    installed, monkeypatch, backup, settings
):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "first")
    server.server(Invocation(Output()))
    assert not installed.starts
    installed.settings |= settings
    for secret in ("first", "first", "second"):
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", secret)
        server.server(Invocation(Output()), backup=backup)
    first, second = installed.starts
    assert 'AWS_SECRET_ACCESS_KEY="first"' in first
    assert 'AWS_SECRET_ACCESS_KEY="second"' in second


def test_a_scheduled_backup_can_be_overdue_and_the_report_suggests_alerts(installed, capsys):
    def overdue_ms(**options):
        server.server(Invocation(Output()), **options)
        return installation.with_settings(installation.starting_text(""), {})[1].backup_overdue_ms

    assert overdue_ms() == 0
    assert "millstream alert recommend" in capsys.readouterr().err
    assert overdue_ms(backup=BUCKET) == 150 * 60_000
    assert overdue_ms(backup=BUCKET, settings=["backup.overdue.ms=5"]) == 5
    assert overdue_ms(backup=BUCKET) == 5


def test_a_new_archive_needs_a_retention(installed, capsys):
    archive = [f"archive.url={BUCKET}"]
    with pytest.raises(UsageError, match="pass --retention"):
        server.server(Invocation(Output()), settings=archive)
    assert "archive.url" not in installation.starting_text("")
    server.server(Invocation(Output()), retention="365d", settings=archive)
    server.server(Invocation(Output()), settings=archive)
    assert "--retention" not in capsys.readouterr().err


@pytest.mark.parametrize("repeated", [[], [f"archive.url={BUCKET}"]])
def test_an_installed_archive_without_a_retention_does_not_fail_a_renewal(
    installed, capsys, repeated
):
    installed.settings["archive.url"] = BUCKET
    server.server(Invocation(Output()), settings=repeated)
    assert "pass --retention" in capsys.readouterr().err


@pytest.mark.slow
def test_a_deleted_first_user_differs_from_an_interrupted_run(tmp_path):
    with secured_cluster(tmp_path, 1) as secured:
        settings = {"bootstrap.servers": secured.addresses[0], "token": secured.admin_token}
        invocation = Invocation(Output(), settings)
        with invocation.admin() as admin:

            def creates_user(folder):
                (tmp_path / folder).mkdir(exist_ok=True)
                server.ensure_first_user(invocation, admin, tmp_path / folder)
                return bool(admin.list_users())

            admin.create_acls([Acl("Group:a", "READ", "TOPIC", "logs")])
            assert not creates_user("with groups")
            admin.delete_acls([AclFilter()])
            admin.create_acls(granted_acls("User:admin", None, None, None, None, is_admin=True))
            assert creates_user("interrupted")
            admin.delete_user("admin")
            assert not creates_user("interrupted")
            # Installed servers have this empty file, so its name must never change.
            assert (tmp_path / "interrupted" / "has-had-users").read_bytes() == b""
            assert creates_user("new")
