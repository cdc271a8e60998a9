"""``millstream backup forget``: tells the cluster that a backup has been deleted."""

from pathlib import Path
from typing import Annotated

import typer

from millstream.shared.rpc_method import Method
from millstream.shared.tooling.connection import connected
from millstream.v1 import backup_service_pb2 as pb
from millstream_server.cli.invocation.invocation import Invocation

_FINISH = Method(
    "/millstream.v1.BackupService/FinishBackup", pb.FinishBackupRequest, pb.FinishBackupResponse
)


def forget(
    invocation: Invocation,
    url: Annotated[
        str,
        typer.Argument(metavar="URL", help="The backup, as `backup status` or `erase` names it."),
    ],
) -> None:
    """Forget a backup that you have deleted.

    `millstream erase` fails while a separate backup, or the backup that the cluster was restored
    from, may have the erased records. After this command, it no longer reports that backup. The
    command deletes no file.

        millstream backup forget file:///mnt/backup
    """
    url = url.rstrip("/") if "://" in url else Path(url).resolve().as_uri()
    if invocation.dry_run:
        invocation.output.note(f"would forget the backup {url}")
        return
    invocation.confirm(f"Forget the backup {url}? Erasures will no longer reach or report it.")
    with connected(invocation.client_config()) as cluster:
        cluster.call(_FINISH, pb.FinishBackupRequest(url=url, is_deleted=True))
    invocation.output.note(f"forgot the backup {url}")
