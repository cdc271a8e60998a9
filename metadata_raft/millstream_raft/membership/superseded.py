"""Keeps a voter's former folder out of the quorum (invariant 37, empty folders).

After a disk has been replaced, or a folder has been copied to another machine, two folders have
the same node id. The former one lacks the votes and the acknowledgements of its successor. Together
with a lagging voter, it could elect a leader that lacks committed entries.

The membership therefore stores a *minimum index* for the node. The successor's newest membership
has at least that index, and the former folder's has a lower one. Unlike the directory ids of
KIP-853, this also distinguishes a folder from its copy.

- A replacement commits the minimum first. The new folder is formatted only once all other voters
  have that membership, and stores it in its identity.
- A move, or the addition of a learner, commits a membership, and waits until the node has it. The
  next membership then makes that index the minimum.

A former folder cannot have an uncommitted membership with such a high index. A leader appends a
membership only when all earlier entries are committed, so the first entry of any later leader has
at least the same index.

Every message has the index of its sender's membership, and the minimum for its receiver. A node
ignores a superseded sender. A superseded receiver stops before it stores any entry, because the
newer membership would make it look like its successor.
"""

from msgspec.structs import replace

from millstream_raft.membership.members import Membership


def with_minimum_index(membership: Membership, node_id: int, index: int) -> Membership:
    """Supersede every folder of a node whose newest membership has a lower index."""
    return replace(membership, minimum_indexes={**membership.minimum_indexes, node_id: index})


def is_superseded(membership: Membership, node_id: int, membership_index: int) -> bool:
    """Return True if a node whose newest membership has this index runs on a former folder."""
    return membership_index < membership.minimum_indexes.get(node_id, 0)
