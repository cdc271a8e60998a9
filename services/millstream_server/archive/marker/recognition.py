"""Chooses the objects that identify a cluster's archive if its marker is missing, without I/O.

A lifecycle rule that expires old objects removes the marker first, because the marker is the
oldest. The newest objects that the metadata refers to are the last ones that such a rule removes.
An unmounted share, another bucket and an outdated copy of the archive all lack them.
"""

from millstream_metadata.image import Image
from millstream_server.archive.manifests.names import POINTS_FOLDER, PartitionFolder, root_of

# Lifecycle rules count in days, so objects of the same day expire at about the same time.
_SAME_AGE_MS = 12 * 3_600_000
_WITNESSES_MAX = 16


def witness_keys(image: Image) -> list[str]:
    """Return the keys of the newest committed heads and backup point. The list is empty if the
    cluster has committed nothing."""
    written_ms = {
        PartitionFolder.of(image, *key).key(pointer.head): pointer.append_timestamp_ms
        for key, pointer in image.archive.pointers.items()
    }
    commit = image.backups.commit
    if commit is not None:
        written_ms[f"{root_of(image)}/{POINTS_FOLDER}/{commit.point.name}"] = commit.cut_ms
    newest_first = sorted(written_ms, key=lambda key: (-written_ms[key], key))[:_WITNESSES_MAX]
    oldest_ms = max(written_ms.values(), default=0) - _SAME_AGE_MS
    return [key for key in newest_first if written_ms[key] >= oldest_ms]
