"""Keeps the published points in agreement with the metadata."""

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.format import ref_of
from millstream_server.archive.manifests.names import root_of
from millstream_server.backup.divergence import unrecorded_names
from millstream_server.backup.points import publish_point, published_names
from millstream_server.broker.archiving.context import ArchiverContext
from millstream_server.broker.backups.rules.commits import Published


async def ensure_published(context: ArchiverContext) -> Published:
    """Publish the committed point, unless its driver has done so. Raises StoreError, and
    ServiceError if the archive has a newer point, which may be the only copy of its records."""
    cluster, store = context.broker.cluster, context.archive.store
    await context.archive.confirm()
    names = await published_names(store, root_of(cluster.image))
    current = Published(await cluster.read_barrier(), None)
    commit = current.image.backups.commit
    own = commit.point.name if commit else ""
    if unrecorded_names(names, own, current.sequence):
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            "the archive has a backup that this cluster has no record of, so its data folders are "
            "older than that backup, or a copy of it uses the same archive; restore what you need "
            f"from that backup, stop any copy, and then delete {store.url}/{current.root}/backups",
        )
    point = await context.pins.point(commit, reloads=own not in names)
    if commit and point and own not in names:
        await publish_point(store, current.root, ref_of(commit.point), point)
    return current._replace(point=point)
