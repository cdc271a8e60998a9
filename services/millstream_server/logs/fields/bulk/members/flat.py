"""The interface of members, and the members of layers that have no nested values."""

from collections.abc import Mapping, Sequence, Set
from typing import Any, Protocol

import msgspec

#: The value of a member that a layer lacks.
MISSING = msgspec.UNSET


class Members(Protocol):
    """``Layer.fields`` for each of some layers."""

    @property
    def keys(self) -> Set[str]:
        """The keys that the layers may have."""

    def values(self, key: str) -> Sequence[Any]:
        """Return the member with one of ``keys`` from each layer, or ``MISSING``."""


class ListedMembers:
    """Members whose values are already known."""

    def __init__(self, columns: Mapping[str, Sequence[Any]]) -> None:
        self._columns = columns

    @property
    def keys(self) -> Set[str]:
        """The keys of the columns."""
        return self._columns.keys()

    def values(self, key: str) -> Sequence[Any]:
        """Return one column."""
        return self._columns[key]
