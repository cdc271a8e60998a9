"""Connects a node that is not running yet, such as one being formatted, to the other nodes."""

from millstream_server.node import settings
from millstream_server.node.config import NodeConfig
from millstream_server.node.data_folder import DataFolderError
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.network.tls import NodeTls, TlsError


def dial_of(config: NodeConfig) -> Dial:
    """Opens channels to the nodes of the cluster, with the node's certificate if it uses TLS.
    Raises DataFolderError."""
    files = settings.tls_files(config)
    if files is None:
        return dial_plaintext
    if not config.cluster_id:
        raise DataFolderError("set cluster.id: the certificates of tls.* name the cluster")
    try:
        return NodeTls.load(files, config.cluster_id, config.node_id).dial
    except TlsError as error:
        raise DataFolderError(str(error)) from None
