"""The facts on which a consumer's commits for one partition rest."""

from dataclasses import dataclass


@dataclass(slots=True)
class CommitBasis:
    """Shared by the commits between two seeks, or lookups of the committed offset.

    A commit reads it when it is sent, and so learns the results of the commits before it. A commit
    that is still queued from before a seek keeps its own basis.
    """

    # How often the committed offset had been reset, or None if the client has not read that yet.
    generation: int | None = None
    # The committed offset when the generation was read after a seek.
    stored_offset: int = 0
    # True from a seek until a commit has stored the new position, which may be lower.
    is_sought: bool = False
    # The lowest position that the partition has had with this basis, or None if it has had none.
    lowest_offset: int | None = None
