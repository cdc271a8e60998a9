"""New data is closed to other local accounts, and a node warns of files that are open to them."""

import os
import stat

import pytest

from millstream_server.local_cluster.formatting import format_data_folder
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.file_permissions import permission_warnings
from tests.cluster.embedded_node import EmbeddedNode


@pytest.fixture(autouse=True)
def _usual_umask():
    before = os.umask(0o022)
    yield
    os.umask(before)


def config_of(folder, settings=None):
    return load_config(None, {}, {"data.dir": str(folder), **(settings or {})}).config


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def test_a_new_data_folder_is_private_but_its_new_parent_is_not(tmp_path):
    folder = tmp_path / "parent" / "data"
    format_data_folder(config_of(folder))
    assert (mode(folder), mode(folder.parent)) == (0o700, 0o755)


def test_a_node_protects_new_data_in_an_open_folder_and_only_warns_of_existing_data(tmp_path):
    data = tmp_path / "data"
    data.mkdir()
    node = EmbeddedNode(tmp_path)
    assert mode(data / "metadata") == 0o700
    (data / "metadata").chmod(0o755)
    try:
        node.start()
    finally:
        node.kill()
    assert [mode(data / name) for name in ("", "metadata", "log")] == [0o755, 0o755, 0o700]
    assert f"`chmod o-rwx {data / 'metadata'}`" in node.log_path.read_text()


@pytest.mark.parametrize(
    ("root", "subfolder", "warns"),
    [(0o755, 0o755, True), (0o711, 0o711, True), (0o700, 0o755, False), (0o2777, 0o2770, False)],
)
@pytest.mark.parametrize("name", ["log", "metadata"])
def test_only_data_that_others_can_reach_causes_a_warning(tmp_path, name, root, subfolder, warns):
    (tmp_path / name).mkdir()
    (tmp_path / name).chmod(subfolder)
    tmp_path.chmod(root)
    warnings = "".join(permission_warnings(config_of(tmp_path)))
    assert (f"`chmod o-rwx {tmp_path / name}`" in warnings) == warns


@pytest.mark.parametrize("setting", ["admin.token.file", "cluster.secret.file", "tls.key.file"])
@pytest.mark.parametrize(("permissions", "count"), [(0o644, 1), (0o602, 1), (0o600, 0), (0o440, 0)])
def test_a_secret_is_judged_by_the_file_behind_its_link(tmp_path, setting, permissions, count):
    (tmp_path / "secret").touch()
    (tmp_path / "secret").chmod(permissions)
    (tmp_path / "link").symlink_to("secret")
    settings = {setting: str(tmp_path / "link")}
    if setting == "tls.key.file":
        settings |= {"tls.certificate.file": "node.crt", "tls.ca.file": "ca.crt", "cluster.id": "c"}
    assert len(list(permission_warnings(config_of(tmp_path, settings)))) == count
