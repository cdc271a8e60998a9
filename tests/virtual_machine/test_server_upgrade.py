"""Upgrades a server that the last release has set up, under the real systemd."""

import tomllib
from pathlib import Path

from tests.repository import ROOT
from tests.virtual_machine.guest import CPU_FOR_LAST_RELEASE
from tests.virtual_machine.root_folder import LAST_RELEASE, RootFolder, clone
from tests.virtual_machine.server import install, maintenance, running_server

NEW_CLONE = "/srv/new"
WHEELS = "/srv/wheels"
PIPX_VENV = "/opt/pipx/venvs/millstream"
# The commands of the last release's page, which used Debian's Python. The link is for the writer.
OLD_INSTALL = f"""
apt-get install -y pipx
PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin pipx install '.[server,cli]'
ln -s {PIPX_VENV} /opt/millstream
"""
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def test_an_upgrade_keeps_the_records_the_logins_and_the_backup(
    bootable_debian: RootFolder, tmp_path: Path
) -> None:
    root = bootable_debian.copy(tmp_path / "root")
    install(root, LAST_RELEASE, OLD_INSTALL)
    clone("HEAD", root / NEW_CLONE)
    # The guest has no package index.
    needed = f"'.[server,cli]' pip setuptools wheel '{PROJECT['build-system']['requires'][0]}'"
    root.run(f"python3.14 -m pip download --dest {WHEELS} {needed}", NEW_CLONE)

    with running_server(root, tmp_path, CPU_FOR_LAST_RELEASE) as server:
        version = PROJECT["project"]["version"]
        assert version not in server.run("millstream cluster describe")
        with server.writing("upgrade") as acknowledged:
            offline = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS}"
            steps = [f"python3.14 -m venv --clear {PIPX_VENV}", *maintenance("upgrade")]
            script = "\n".join([f"cd {NEW_CLONE}", offline, *steps])
            server.run(script.replace("/opt/millstream", PIPX_VENV))
        server.wait_until_healthy()

        assert version in server.run("millstream cluster describe")
        server.check_nothing_is_lost("upgrade", acknowledged)
        server.wait_until_shipped("upgrade")
        server.check_logs_arrive()
        server.run(f"MILLSTREAM_PASSWORD={server.password} millstream topic list --user admin")
        server.run("systemctl start millstream-backup millstream-renew")
        server.run(*maintenance("check the backup"))
