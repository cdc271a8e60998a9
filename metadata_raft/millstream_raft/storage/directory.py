"""The folder of a metadata node: created once by ``format_node``, and checked at every start.

A node never creates its folder by itself. An empty folder may mean that the disk was lost, and a
voter that lost acknowledged entries can elect a leader that lacks committed entries (invariant 37,
empty folders). If other voters already have a log, ``late_voter`` distinguishes a new voter from
one that lost its disk. If they are all down, ``own_history`` keeps the new folder out of their log.
"""

import os.path
from collections.abc import Collection, Sequence

from google.protobuf.message import DecodeError
from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.v1 import raft_storage_pb2 as storage
from millstream_raft.directory_errors import (
    REPLACE_DISK,
    AlreadyFormatted,
    DirectoryDamaged,
    ForeignDirectory,
    NotFormatted,
    PeerHasLog,
    RaftDirectoryError,
)
from millstream_raft.interfaces import Files
from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.membership.members import Membership, membership_from, membership_message
from millstream_raft.raft_messages import FIRST_ENTRY, is_unused
from millstream_raft.storage import history_file, journal, snapshot_file, vote
from millstream_raft.storage.checked_file import (
    decode_checked,
    encode_checked,
    read_from_disk,
    replace_file,
)
from millstream_raft.storage.journal_format import decode_file, encode_file
from millstream_raft.storage.vote import VoteState

FILE_NAME = "identity"
MAGIC = b"MSRIDEN\0"


class RaftIdentity(Struct, frozen=True):
    """The node and the quorum that a folder belongs to."""

    cluster_id: str
    node_id: int
    #: The voters with which the quorum was formed.
    voter_ids: frozenset[int]
    #: The committed membership at the time of formatting, unless that was the initial one.
    membership: Membership | None = None


class PeerLog(Struct, frozen=True):
    """Another voter's report about its log, which ``format_node`` checks."""

    node_id: int
    cluster_id: str
    last_index: int


def format_node(
    path: str,
    cluster_id: str,
    node_id: int,
    voters: Collection[int],
    files: Files,
    peer_logs: Sequence[PeerLog] = (),
) -> None:
    """Create the folder of a new cluster's voter, with an empty log. ``peer_logs`` are the
    responses of the other voters that could be reached. The folder is durable on return; after a
    crash before that, it can be formatted again. Raises AlreadyFormatted, PeerHasLog, ValueError or
    OSError."""
    for peer in peer_logs:
        if peer.last_index > FIRST_ENTRY.index:
            raise PeerHasLog(
                f"node {peer.node_id} already has a log of cluster {peer.cluster_id}, so this is "
                f"not a new cluster. If this node lost its disk: {REPLACE_DISK}"
            )
    if node_id not in voters:
        raise ValueError(f"node {node_id} is not among the voters")
    identity = RaftIdentity(cluster_id, node_id, frozenset(voters))
    _make_folder(path, identity, VoteState(unseen=_others(identity)), files)


def format_late_voter(
    path: str,
    cluster_id: str,
    node_id: int,
    voters: Collection[int],
    files: Files,
    point: RecoveryPoint,
) -> None:
    """Create the folder of a voter that starts for the first time when the others already have a
    log. Like a voter with a replaced disk, it is non-voting at first; see ``late_voter``. The
    folder is durable on return. Raises AlreadyFormatted, ValueError or OSError."""
    identity = RaftIdentity(cluster_id, node_id, frozenset(voters), point.membership)
    _make_folder(path, identity, replace(_non_voting(point), unseen=_others(identity)), files)


def format_non_voting(
    path: str,
    cluster_id: str,
    node_id: int,
    voters: Collection[int],
    files: Files,
    point: RecoveryPoint,
) -> None:
    """Create the folder of a voter that lost its disk (``disk_recovery``), or of a node that will
    be added to the quorum (``new_member``). ``voters`` are the initial voters. The log is
    empty, and the node is non-voting until the log has every entry that its id may have
    acknowledged. The folder may exist if it is blank, and is durable on return. Raises
    AlreadyFormatted, ValueError or OSError."""
    identity = RaftIdentity(cluster_id, node_id, frozenset(voters), point.membership)
    if is_formatted(path, files) and is_replaceable(path, files):
        # The folder stays blank until its log is empty. Its vote file has the log's former length.
        _write_files(path, identity, VoteState(unseen=_others(identity)), files)
        _write_files(path, identity, _non_voting(point), files)
    else:
        _make_folder(path, identity, _non_voting(point), files)


def _non_voting(point: RecoveryPoint) -> VoteState:
    # The node may have voted for the leader of this term, so it must not vote for another node.
    return VoteState(
        point.term,
        voted_for=point.leader_id,
        non_voting_until=point.index,
        unseen=point.unseen,
    )


def _others(identity: RaftIdentity) -> frozenset[int]:
    return identity.voter_ids - {identity.node_id}


def _make_folder(path: str, identity: RaftIdentity, vote_state: VoteState, files: Files) -> None:
    _check_identity(identity)
    files.make_directory(path, private=True)
    _refuse_used_folder(path, files)
    _write_files(path, identity, vote_state, files)


def _write_files(path: str, identity: RaftIdentity, vote_state: VoteState, files: Files) -> None:
    replace_file(files, os.path.join(path, vote.FILE_NAME), [vote.encode_vote(vote_state)])
    replace_file(files, os.path.join(path, journal.FILE_NAME), [encode_file([FIRST_ENTRY])])
    # Written last: if this file exists, the others do too.
    replace_file(files, os.path.join(path, FILE_NAME), [_encode_identity(identity)])
    files.sync_directory(os.path.dirname(path) or ".")


def is_formatted(path: str, files: Files) -> bool:
    """True if the folder was formatted completely. May raise OSError."""
    return files.exists(os.path.join(path, FILE_NAME))


def is_replaceable(path: str, files: Files) -> bool:
    """True if a formatted folder is blank, and has not been admitted to a history. Such a folder
    has nothing to lose. May raise OSError."""
    log, votes = (os.path.join(path, name) for name in (journal.FILE_NAME, vote.FILE_NAME))
    try:
        return (
            all(map(files.exists, (log, votes)))
            and not files.exists(os.path.join(path, snapshot_file.FILE_NAME))
            and not history_file.read_history(path, files).HasField("established_id")
            and not vote.decode_vote(read_from_disk(files, votes), votes).non_voting_until
            and is_unused(decode_file(read_from_disk(files, log), log).entries)
        )
    except RaftDirectoryError:
        return False


def read_identity(path: str, files: Files) -> RaftIdentity:
    """The node that a folder belongs to. Raises NotFormatted, DirectoryDamaged, NewerFormat or
    OSError."""
    name = os.path.join(path, FILE_NAME)
    if not files.exists(name):
        raise NotFormatted(
            f"{path} is not the folder of a metadata node. If this node is new, run 'millstream "
            "format'. If it had data, its disk is not mounted or is lost. If it is lost: "
            f"{REPLACE_DISK}"
        )
    content = decode_checked(MAGIC, read_from_disk(files, name), name)
    try:
        message = storage.RaftIdentityFile.FromString(content)
        membership = membership_from(message.membership) if message.HasField("membership") else None
    except (DecodeError, ValueError) as error:
        raise DirectoryDamaged(f"{name} cannot be parsed") from error
    return RaftIdentity(
        message.cluster_id, message.node_id, frozenset(message.voter_ids), membership
    )


def check_directory(path: str, cluster_id: str, node_id: int, files: Files) -> RaftIdentity:
    """Return the folder's identity. Raises ForeignDirectory if the folder belongs to another node,
    and the errors of ``read_identity``."""
    found = read_identity(path, files)
    if found.cluster_id != cluster_id:
        raise ForeignDirectory(f"{path} belongs to cluster {found.cluster_id}, not {cluster_id}")
    if found.node_id != node_id:
        raise ForeignDirectory(f"{path} belongs to node {found.node_id}, not {node_id}")
    return found


def _check_identity(identity: RaftIdentity) -> None:
    if not identity.cluster_id:
        raise ValueError("the cluster id must not be empty")
    if any(not 1 <= voter < 1 << 32 for voter in identity.voter_ids | {identity.node_id}):
        raise ValueError("node ids must be from 1 to 2^32 - 1")


def _refuse_used_folder(path: str, files: Files) -> None:
    if is_formatted(path, files):
        raise AlreadyFormatted(f"{path} is already formatted")
    if files.exists(os.path.join(path, snapshot_file.FILE_NAME)):
        raise AlreadyFormatted(f"{path} has a snapshot, but its identity file is missing")
    if files.exists(os.path.join(path, history_file.FILE_NAME)):
        raise AlreadyFormatted(f"{path} has a history file, but its identity file is missing")
    log = os.path.join(path, journal.FILE_NAME)
    if files.exists(log) and read_from_disk(files, log) != encode_file([FIRST_ENTRY]):
        raise AlreadyFormatted(f"{path} has a log, but its identity file is missing")


def _encode_identity(identity: RaftIdentity) -> bytes:
    message = storage.RaftIdentityFile(
        cluster_id=identity.cluster_id,
        node_id=identity.node_id,
        voter_ids=sorted(identity.voter_ids),
        membership=membership_message(identity.membership) if identity.membership else None,
    )
    return encode_checked(MAGIC, message.SerializeToString(deterministic=True))


__all__ = [
    "PeerLog",
    "RaftDirectoryError",
    "RaftIdentity",
    "check_directory",
    "format_late_voter",
    "format_node",
    "format_non_voting",
    "is_formatted",
    "is_replaceable",
    "read_identity",
]
