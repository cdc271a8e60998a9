"""``millstream setup`` rejects the paths that its units hide, delete or make read-only."""

import re
import sys
from pathlib import Path

import pytest

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.output import Output
from millstream_server.installer import backups, folders, node_settings, sandbox, ship, systemd
from millstream_server.installer.installation import with_settings


@pytest.fixture(autouse=True)
def units(tmp_path, monkeypatch):
    monkeypatch.setattr(systemd, "_INSTALLED_UNITS", tmp_path)
    return tmp_path


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """A folder in which only ``home`` is hidden. The test's own folder may really be in /tmp."""
    root = tmp_path.resolve()
    for name in ("home", "opt"):
        (root / name).mkdir()
    monkeypatch.setattr(sandbox, "_HIDDEN", {str(root / "home"): "is hidden"})
    return root


def config_with(settings):
    return with_settings("", node_settings.first_settings("localhost", "c", 1) | settings)[1]


@pytest.mark.parametrize(
    "folder", ["/tmp/a", "/var/tmp/a", "/home/a", "/root", "/usr/local/a", "/etc/a", "/dev/shm/a"]
)
def test_data_archives_and_backups_need_a_lasting_writable_folder(folder):
    for name, value in {"data.dir": folder, "archive.url": f"file://{folder}"}.items():
        with pytest.raises(UsageError, match=f"{name}: .*Nothing was changed"):
            folders.check_folders(Output(), config_with({name: value}), None, is_new=True)
    with pytest.raises(UsageError, match="cannot write the backup"):
        backups.checked_backup_url(f"file://{folder}")


@pytest.mark.parametrize("folder", ["/srv/a", "/mnt/tmp", "/var/tmpfiles", "/homes/a"])
def test_other_folders_are_accepted(folder):
    assert folders.problems_of(config_with({"data.dir": folder}), is_new=True) == []


def test_only_a_new_node_must_be_able_to_read_its_backup():
    config = config_with({"restore.from": "file:///var/tmp/backup"})
    assert "restore.from: /var/tmp/backup" in folders.problems_of(config, is_new=True)[0]
    assert folders.problems_of(config, is_new=False) == []


def test_a_hidden_folder_of_an_installed_node_gets_a_warning(capsys):
    config = config_with({"archive.url": "file:///var/tmp/archive"})
    folders.check_folders(Output(), config, config, is_new=False)
    assert "warning: archive.url: /var/tmp/archive" in capsys.readouterr().err


def test_a_drop_in_that_changes_the_sandbox_allows_any_folder(units):
    drop_in = units / "millstream-backup.service.d" / "own.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nNice=5\n# ProtectHome=no\n")
    assert not systemd.has_custom_sandbox("millstream-backup.service")
    drop_in.write_text("[Service]\nProtectHome=no\n")
    assert backups.checked_backup_url("file:///home/backup") == "file:///home/backup"


def test_a_link_into_or_through_a_hidden_folder_is_hidden(machine):
    (machine / "home/out").symlink_to(machine / "opt")
    (machine / "opt/into").symlink_to("../home")
    (machine / "opt/through").symlink_to(machine / "home/out")
    (machine / "opt/beside").symlink_to("../opt")
    (machine / "opt/loop").symlink_to("loop")
    for path in ("home/out/a", "opt/into/missing", "opt/through/a"):
        assert "is hidden" in sandbox.reading_problem(machine / path)
    for path in ("opt/beside/a", "opt/loop/a"):
        assert sandbox.reading_problem(machine / path) == ""


def test_a_link_to_a_read_only_folder_is_not_writable(machine):
    (machine / "opt/data").symlink_to("/usr/share")
    assert "read-only" in sandbox.writing_problem(machine / "opt/data/a")


def test_an_environment_whose_interpreter_is_hidden_cannot_run_a_service(machine, monkeypatch):
    assert systemd.program_advice() == ""
    (machine / "opt/python").symlink_to(machine / "home/python")
    monkeypatch.setattr(sys, "executable", str(machine / "opt/python"))
    assert "opt/python leads into" in systemd.program_advice()


def test_a_hidden_file_of_credentials_is_rejected(monkeypatch):
    monkeypatch.setenv("GOOGLE_SERVICE_ACCOUNT", "/home/key.json")
    backups.check_credential_files("file:///srv/backup", config_with({}))
    with pytest.raises(UsageError, match=re.escape("GOOGLE_SERVICE_ACCOUNT: /home/key.json")):
        backups.check_credential_files("gs://backups", config_with({}))


def test_ship_rejects_a_hidden_pattern_and_warns_of_a_hidden_match(machine, capsys):
    (machine / "opt/app.log").symlink_to(machine / "home/app.log")
    with pytest.raises(UsageError, match="cannot read its input"):
        ship.checked_pattern(Output(), f"{machine}/home/*.log")
    (machine / "home/app.log").touch()
    for pattern in (f"{machine}/opt/*.log", f"{machine}/opt"):
        assert ship.checked_pattern(Output(), pattern) == pattern
        assert "opt/app.log leads into" in capsys.readouterr().err


def test_the_units_hide_only_what_the_checks_know():
    known = {"ProtectSystem=full", "ProtectHome=yes", "PrivateTmp=yes", "PrivateDevices=yes"}
    hiding = r"^(?:Protect(?:System|Home)|Private|Inaccessible|ReadOnly|TemporaryFile).*"
    for unit in Path(systemd.UNITS).iterdir():
        assert set(re.findall(hiding, unit.read_text(), re.MULTILINE)) <= known
