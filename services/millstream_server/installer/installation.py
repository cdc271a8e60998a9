"""Writes the settings, the certificates and the data folder of an installed node.

``node.toml`` is written last, and the data folder is formatted only while that file is missing, or
after ``millstream restore`` has prepared the folder. An interrupted run can therefore be repeated,
and a later run never formats the mount point of a missing disk.
"""

import pwd
import shutil
import socket
import ssl
import tempfile
import uuid
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from millstream.shared.text_files import decode_text
from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.commands.nodes.local.service_layout import NODE_FILE, SECURITY, USER
from millstream_server.cli.commands.security import holders
from millstream_server.cli.commands.security.certificates import DevelopmentCa
from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.server_extra import load_node_config
from millstream_server.installer import node_settings
from millstream_server.installer.assignments import with_toml_settings
from millstream_server.installer.systemd import run_tool
from millstream_server.local_cluster.formatting import format_data_folder
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import restore_settings
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError
from millstream_server.runtime.network.addresses import split_address
from millstream_server.runtime.system.production import SystemFiles

_HEADER = """\
# `millstream setup server` created this file, and keeps your changes when it runs again.
# After a change, run `systemctl restart millstream`.
"""


def installed_config() -> NodeConfig:
    """Return the settings in ``node.toml``. Raises CommandError unless setup created them."""
    config = load_node_config(str(NODE_FILE), {}, {}).config
    if config.tls_ca_file != str(SECURITY.ca_path) or not (SECURITY.path / "ca.key").exists():
        raise CommandError(
            f"this command did not create {NODE_FILE} and its CA, so it changes nothing; "
            "`millstream setup unit millstream.service` prints the unit for your own settings"
        )
    return config


def starting_text(host: str) -> str:
    """Return the installed ``node.toml``, or else that of a new node. Raises CommandError."""
    if not NODE_FILE.exists():
        return _new_text(host)
    config = installed_config()
    if host and host != _host_of(config):
        raise UsageError(
            f"this server is {_host_of(config)}: to rename it, change its addresses in "
            f"{NODE_FILE}, and run the command again"
        )
    return decode_text(NODE_FILE.read_bytes())


def with_settings(text: str, settings: Mapping[str, str]) -> tuple[str, NodeConfig]:
    """Return the text of ``node.toml`` with these settings, and its meaning. Raises UsageError."""
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", suffix=".toml") as file:
        file.write(text)
        file.flush()
        config = load_node_config(file.name, {}, settings).config
    return with_toml_settings(text, settings), config


def read_https_files(certificate: Path, key: Path) -> dict[Path, bytes]:
    """Return the contents of a team's certificate and key, by the paths of their copies. The node
    needs copies, because only root can read the files of certbot. Raises UsageError and OSError."""
    contents = {
        layout.HTTPS_CERTIFICATE: certificate.read_bytes(),
        layout.HTTPS_KEY: key.read_bytes(),
    }
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password="")
    except ssl.SSLError:
        raise UsageError(
            f"{certificate} and {key} must be a certificate chain and its key, in PEM format and "
            "without a password"
        ) from None
    return contents


def needs_formatting(config: NodeConfig) -> bool:
    """Return True for a new node, and for a folder that ``millstream restore`` has prepared. Raises
    CommandError if the data of an installed node is missing, or belongs to another node."""
    folder = DataFolder(config.data_dir, SystemFiles())
    try:
        found = folder.read_identity()
        if found is not None:
            folder.check_identity(found, config.cluster_id, config.node_id)
    except DataFolderError as error:
        raise CommandError(
            f"{error}. To restore a backup with these settings, {layout.STARTING_OVER}"
        ) from None
    if not NODE_FILE.exists() or (found is None and restore_settings(config.data_dir)):
        return True
    if found is None and "metadata" in config.process_roles:
        raise CommandError(
            f"{NODE_FILE} exists, but {config.data_dir} has no data, so nothing was changed. Mount "
            f"its disk, or run `millstream restore --from BACKUP --data {config.data_dir}`, and "
            "then repeat this command"
        )
    return False


def install_security(config: NodeConfig, https_files: Mapping[Path, bytes]) -> None:
    """Create the account, the CA and the secrets unless they exist, and renew the certificate.
    Raises CommandError and OSError."""
    _create_user()
    layout.SETTINGS_FOLDER.mkdir(exist_ok=True)
    share_with_node(layout.SETTINGS_FOLDER)
    issue_certificate(config)
    if not _has_admin_settings_for(config):
        SECURITY.write_admin_settings(config.node_address)
        share_with_node(SECURITY.admin_settings_path)
    for path, content in https_files.items():
        write_file(path, content, is_secret=True)
        share_with_node(path)


def issue_certificate(config: NodeConfig) -> None:
    """Issue a new certificate, which a running node loads. Raises CommandError and OSError."""
    stems = {node_settings.certificate_stem(config.node_id): config.node_id}
    hosts = [port.advertised.host for each in config.all_listeners for port in each.ports]
    try:
        SECURITY.prepare(config.cluster_id, stems, hosts)
    finally:  # Even a failed attempt may have made the folder private.
        for path in (SECURITY.path, *SECURITY.path.glob("*")):
            if path.exists() and path.name != "ca.key" and not path.is_symlink():
                share_with_node(path)


def write_settings(text: str) -> None:
    """Replace ``node.toml``. Raises OSError."""
    write_file(NODE_FILE, text.encode(), is_secret=True)
    share_with_node(NODE_FILE)


def give_to_node(folder: Path) -> None:
    """Make the node's user the owner of a folder and its contents. Raises CommandError."""
    run_tool("chown", "-R", f"{USER}:", str(folder.resolve()))


def _new_text(host: str) -> str:
    if not host:
        raise UsageError(
            "name the host that other machines connect to, as in `millstream setup server "
            "logs.example.org`"
        )
    holders.check_host(host)
    try:
        addresses = [str(found[4][0]) for found in socket.getaddrinfo(host, None)]
    except socket.gaierror:
        raise UsageError(
            f"cannot resolve {host}: add it to DNS, or pass this machine's IP address"
        ) from None
    identity = _first_identity()
    settings = node_settings.first_settings(host, identity.cluster_id, identity.node_id, addresses)
    return with_toml_settings(_HEADER, settings)


def _first_identity() -> FolderIdentity:
    """Keep the identity of existing data, or the cluster id of an interrupted run."""
    try:
        found = DataFolder(str(layout.DATA_FOLDER), SystemFiles()).read_identity()
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    ca = DevelopmentCa.load(SECURITY.path)
    return found or FolderIdentity(ca.cluster_id if ca else str(uuid.uuid4()), 1)


def _host_of(config: NodeConfig) -> str:
    return split_address(config.node_address)[0]


def _has_admin_settings_for(config: NodeConfig) -> bool:
    """The file may also list the nodes that were added later."""
    path = SECURITY.admin_settings_path
    return path.exists() and config.node_address in path.read_text()


def _create_user() -> None:
    try:
        pwd.getpwnam(USER)
    except KeyError:
        account = ("--home-dir", str(layout.DATA_FOLDER), "--shell", "/usr/sbin/nologin")
        run_tool("useradd", "--system", "--user-group", "--no-create-home", *account, USER)


def share_with_node(path: Path) -> None:
    """Let the node read a file or folder that only root can change."""
    shutil.chown(path, group=USER)
    path.chmod(0o750 if path.is_dir() else 0o640)


def format_node(config: NodeConfig) -> None:
    """Format the data folder unless it has data, and give it to the node. Raises CommandError."""
    folder = Path(config.data_dir)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        with suppress(AlreadyFormattedError):
            format_data_folder(config)
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    give_to_node(folder)
