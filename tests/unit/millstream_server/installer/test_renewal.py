"""The node can still read its files after a renewal of its certificate has failed."""

from types import SimpleNamespace

import pytest

from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.installer import installation


def test_a_failed_renewal_leaves_the_security_folder_shared_except_for_the_cas_key(
    tmp_path, monkeypatch
):
    security, groups = SecuredFolder(tmp_path), {}
    monkeypatch.setattr(installation, "SECURITY", security)
    # Only root can change the group.
    monkeypatch.setattr("shutil.chown", lambda path, group: groups.update({path.name: group}))
    (security.path / "node-1.key").mkdir(parents=True)  # No file can replace it.
    with pytest.raises(IsADirectoryError):
        installation.issue_certificate(
            SimpleNamespace(cluster_id="cluster", node_id=1, all_listeners=())
        )
    assert security.path.stat().st_mode & 0o777 == 0o750
    assert groups["security"] == groups["cluster.secret"] == "millstream"
    assert (security.path / "ca.key").stat().st_mode & 0o777 == 0o600
