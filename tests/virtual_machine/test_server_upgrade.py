"""Upgrades a server that the last release has set up, under the real systemd."""

import tomllib
from pathlib import Path

from tests.releases import LAST_RELEASE
from tests.repository import ROOT
from tests.virtual_machine.guest import OLDEST_CPU
from tests.virtual_machine.root_folder import RootFolder, clone
from tests.virtual_machine.server import install, maintenance, running_server

NEW_CLONE = "/srv/new"
WHEELS = "/srv/wheels"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def test_an_upgrade_keeps_the_records_the_logins_and_the_backup(
    bootable_debian: RootFolder, tmp_path: Path
) -> None:
    root = bootable_debian.copy(tmp_path / "root")
    install(root, LAST_RELEASE)
    clone("HEAD", root / NEW_CLONE)
    # The guest has no package index.
    needed = f"'.[server,cli]' pip setuptools wheel '{PROJECT['build-system']['requires'][0]}'"
    root.run(f"python3.14 -m pip download --dest {WHEELS} {needed}", NEW_CLONE)

    with running_server(root, tmp_path, OLDEST_CPU) as server:
        version = PROJECT["project"]["version"]
        assert version not in server.run("millstream cluster describe")
        with server.writing("upgrade") as acknowledged:
            offline = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS}"
            server.run("\n".join([f"cd {NEW_CLONE}", offline, *maintenance("upgrade")]))
        server.wait_until_healthy()

        assert version in server.run("millstream cluster describe")
        server.check_nothing_is_lost("upgrade", acknowledged)
        server.wait_until_shipped("upgrade")
        server.check_logs_arrive()
        server.run(f"MILLSTREAM_PASSWORD={server.password} millstream topic list --user admin")
        server.run("systemctl start millstream-backup millstream-renew")
        server.run(*maintenance("check the backup"))
