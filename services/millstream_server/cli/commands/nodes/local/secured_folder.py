"""The subfolder in which ``millstream up --secure`` keeps its CA, certificates and admin token.

Its existence marks the data folder as secured. ``millstream setup server`` keeps the same subfolder
next to the node's settings instead.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from millstream_server.cli.commands.security import files
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.server_extra import require_cryptography

if TYPE_CHECKING:
    from millstream_server.node.config.sources import LoadedConfig

_LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "::1")
# Every start issues new certificates from the same CA.
_CERTIFICATE_LIFETIME_MS = 825 * 86_400_000


class SecuredFolder:
    """The security files of one data folder."""

    def __init__(self, data_folder: Path) -> None:
        self._data_folder = data_folder
        self.path = data_folder.absolute() / "security"
        self.ca_path = self.path / "ca.pem"
        self.admin_settings_path = self.path / "admin.properties"
        self.token_path = self.path / "admin.token"
        # Without it, the SCRAM salts of unknown users would change with the nodes' certificates.
        self._secret_path = self.path / "cluster.secret"

    def check_not_secured(self, remedy: str) -> None:
        """Raise CommandError if the data folder has been secured."""
        if self.path.exists():
            raise CommandError(
                f"{self._data_folder} was secured with `millstream up --secure`: {remedy}, or "
                f"delete {self.path} to run it without TLS and access control"
            )

    def check_no_conflict(self, loaded: "LoadedConfig") -> None:
        """Raise CommandError if the user's configuration contradicts --secure."""
        values = loaded.config.model_dump(by_alias=True)
        for key, value in self.node_settings("").items():
            if key in loaded.origins and values[key] != value:
                raise CommandError(
                    f"--secure sets {key} itself: remove that setting ({loaded.origins[key]})"
                )
        for key in loaded.config.model_extra or ():
            raise CommandError(
                f"--secure gives all listeners the same security: remove {key} "
                f"({loaded.origins[key]})"
            )

    def node_settings(self, stem: str) -> dict[str, str]:
        """Return the settings of the node whose certificate is ``STEM.pem``."""
        return {
            **files.node_tls_settings(self.path, stem),
            "tls.client.auth": "optional",
            "authentication.mode": "required",
            "authorization.mode": "enforce",
            "admin.token.file": str(self.token_path),
            "cluster.secret.file": str(self._secret_path),
        }

    def admin_settings(self, bootstrap_servers: str) -> dict[str, str]:
        """Return the settings of a client that logs in with the admin token."""
        token = {"token.file": str(self.token_path)}
        return files.client_tls_settings(self.path, bootstrap_servers) | token

    def write_admin_settings(self, bootstrap_servers: str) -> None:
        """Write the file for ``MILLSTREAM_CONFIG``. It contains no secret."""
        files.write_properties(self.admin_settings_path, self.admin_settings(bootstrap_servers))

    def prepare(
        self, cluster_id: str, node_ids: Mapping[str, int], hosts: Sequence[str] = ()
    ) -> str:
        """Create the CA and the secrets unless they exist, and issue a certificate for each
        file stem in ``node_ids``. Returns the cluster id, which is new if ``cluster_id`` is empty.
        Raises CommandError and OSError."""
        require_cryptography()
        import secrets
        import uuid

        from millstream_server.cli.commands.security import holders
        from millstream_server.cli.commands.security.certificates import DevelopmentCa
        from millstream_server.runtime.network.node_name import NodeName

        ca = DevelopmentCa.load(self.path)
        cluster_id = cluster_id or (ca.cluster_id if ca else str(uuid.uuid4()))
        holders.check_cluster_id(cluster_id)
        names = [host.lower() for host in (*_LOOPBACK_HOSTS, *hosts)]
        for host in names:
            holders.check_host(host)
        self._data_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path.mkdir(mode=0o700, exist_ok=True)
        self.path.chmod(0o700)  # A folder that was restored from a backup may have lost its mode.
        ca = ca or DevelopmentCa.create(self.path, cluster_id)
        for path in (self.token_path, self._secret_path):
            if not path.exists():
                secret = f"{secrets.token_hex(32)}\n".encode()
                files.write_file(path, secret, is_secret=True, replace=False)
        for stem, node_id in node_ids.items():
            ca.issue_node(stem, NodeName(cluster_id, node_id), names, _CERTIFICATE_LIFETIME_MS)
        return cluster_id
