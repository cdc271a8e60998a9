"""A folder that ``up --secure`` has secured keeps its secrets, and never runs without them."""

import pytest

from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.main import main

SECRETS = ("admin.token", "ca.key", "cluster.secret")
FREE_PORTS = [f"-X{name}=127.0.0.1:0" for name in ("listeners", "admin.listener", "kafka.listener")]


@pytest.fixture
def secured(tmp_path):
    folder = SecuredFolder(tmp_path)
    folder.prepare("", {"node": 1})
    return folder


def test_the_nodes_require_a_login_and_enforce_acls(secured):
    settings = secured.node_settings("node")
    assert settings["authentication.mode"] == "required"
    assert settings["authorization.mode"] == "enforce"


def test_the_secrets_survive_a_restart_and_only_their_owner_can_read_them(secured):
    before = {name: (secured.path / name).read_text() for name in SECRETS}
    secured.path.chmod(0o755)

    secured.prepare("", {"node": 1})

    assert {name: (secured.path / name).read_text() for name in SECRETS} == before
    for name in ("", *SECRETS):
        assert not (secured.path / name).stat().st_mode & 0o077, name


@pytest.mark.parametrize("command", ["up", "serve"])
def test_a_secured_folder_does_not_start_without_security(command, secured, tmp_path, capsys):
    assert main([command, "--data", str(tmp_path), *FREE_PORTS]) == 1
    assert "was secured" in capsys.readouterr().err


def test_a_setting_that_contradicts_secure_is_rejected(tmp_path, capsys):
    options = ["--data", str(tmp_path), *FREE_PORTS, "-X", "authentication.mode=off"]
    assert main(["up", "--secure", *options]) == 1
    assert "--secure sets authentication.mode" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
