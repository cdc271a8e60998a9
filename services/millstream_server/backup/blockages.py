"""Describes the problems that block the continuous backup until an operator decides.

Brokers report a problem as text. The health check of every broker imports this module, so it
imports no object store. A text has the URL only once, because errors are shortened to 512 bytes.
"""

_LOST_RECORDS = "its log has lost records that only the backup has"
_LOST_POINT = "the newest point of the continuous backup is missing or corrupt"
_UNRECORDED = "the archive has a backup that this cluster has no record of"


def lost_records_problem(topic: str) -> str:
    """Return why the continuous backup skips a partition whose log has lost records."""
    return (
        f"{_LOST_RECORDS}; save them with `millstream restore --topic {topic} --as NAME`, and then "
        "run `millstream backup --force`, which discards them; with --dry-run, it lists all such "
        "partitions"
    )


def is_lost_records_problem(problem: str) -> bool:
    """Return True if a text has a ``lost_records_problem``, which only an operator can solve."""
    return _LOST_RECORDS in problem


def unrecorded_problem(url: str, root: str) -> str:
    """Return why the continuous backup stops at a point that the cluster has not recorded."""
    return (
        f"{_UNRECORDED}, after a rollback or from a clone; `millstream backup --force --dry-run` "
        "lists the records that only it has; save them with `millstream restore --topic NAME --as "
        f"NEW --from ARCHIVE_URL`, stop any clone, delete {url}/{root}/backups, and then run "
        "`millstream backup --force`"
    )


def lost_point_problem(url: str, key: str) -> str:
    """Return why the continuous backup stops when its committed point is lost."""
    return (
        f"{_LOST_POINT}, and its objects may be the only copy of deleted records; put {url}/{key} "
        "back, or run `millstream backup --force`, which discards those records; with --dry-run, "
        "it lists them"
    )


def is_lost_point_problem(problem: str) -> bool:
    """Return True if a text has a ``lost_point_problem``."""
    return _LOST_POINT in problem


def needs_operator(problem: str) -> bool:
    """Return True for the problems of this module, which no retry solves."""
    return any(text in problem for text in (_LOST_RECORDS, _LOST_POINT, _UNRECORDED))
