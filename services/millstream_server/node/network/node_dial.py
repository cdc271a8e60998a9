"""Connects a node to the other nodes, with its certificate or the cluster secret."""

from millstream_server.node.config import NodeConfig, settings
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.node.files.secret_files import node_secret
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.network.node_secret import NodeSecret
from millstream_server.runtime.network.tls import NodeTls, TlsError
from millstream_server.runtime.network.tls_renewal import RenewedTls


def dial_with(node_id: int, tls: NodeTls | RenewedTls | None, secret: NodeSecret | None) -> Dial:
    """Return the ``Dial`` of a node that has loaded its credentials."""
    if tls is not None:
        return tls.dial
    return dial_plaintext if secret is None else secret.dial_as(node_id)


def dial_of(config: NodeConfig) -> Dial:
    """Return the ``Dial`` of a node that is not running yet, such as one that is being formatted.
    Raises DataFolderError."""
    return dial_with(config.node_id, _tls_of(config), node_secret(config))


def _tls_of(config: NodeConfig) -> NodeTls | None:
    files = settings.tls_files(config)
    if files is None:
        return None
    if not config.cluster_id:
        raise DataFolderError("set cluster.id: the certificates of tls.* name the cluster")
    try:
        return NodeTls.load(files, config.cluster_id, config.node_id)
    except TlsError as error:
        raise DataFolderError(str(error)) from None
