"""Finds the data folders and secret files of a node that are open to every local account.

Access for the group is accepted. Operators grant it on purpose, and Kubernetes' ``fsGroup`` is how
a container gets access to its volumes and Secrets.
"""

import os
import shlex
import stat
from collections.abc import Iterator

from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import LOG_FOLDER, METADATA_FOLDER


def permission_warnings(config: NodeConfig) -> Iterator[str]:
    """Yield one sentence for each problem, with the command that fixes it."""
    # The data folder may be the root of a volume, whose mode the node cannot change. All records
    # and credentials are in these subfolders, so it is enough if they are private.
    subfolders = (os.path.join(config.data_dir, name) for name in (METADATA_FOLDER, LOG_FOLDER))
    exposed = [path for path in subfolders if _mode(path) & _mode(config.data_dir) & stat.S_IXOTH]
    if exposed:
        yield f"every local account can read the stored data in data.dir: {_remedy(*exposed)}"
    secret_files = {
        **{listener.tls_key_file: "the private TLS key" for listener in config.all_listeners},
        config.admin_token_file: "admin.token.file",
        config.cluster_secret_file: "cluster.secret.file",
    }
    for path, subject in secret_files.items():
        if _mode(path) & (stat.S_IROTH | stat.S_IWOTH):
            yield f"every local account has access to {subject}: {_remedy(path)}"


def _mode(path: str) -> int:
    try:
        return os.stat(path).st_mode
    except OSError:
        return 0  # If the node needs this file, it reports the error when it opens the file.


def _remedy(*paths: str) -> str:
    return f"run `chmod o-rwx {shlex.join(map(os.path.abspath, paths))}`"
