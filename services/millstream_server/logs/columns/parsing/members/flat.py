"""The interface of members, and the members of layers that have no nested values."""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterator, Mapping, Sequence, Set
from typing import Any, Protocol

import msgspec

#: The value of a member that a layer lacks.
MISSING = msgspec.UNSET
#: The keys that lead to a member, and an *input* for each layer. Inputs are equal only if the
#: parser cannot tell the members apart. Only texts and numbers stand for themselves.
MemberInputs = tuple[tuple[str, ...], Sequence[Hashable]]


class Members(Protocol):
    """``Layer.fields`` for each of some layers."""

    @property
    def keys(self) -> Set[str]:
        """The keys that the layers may have."""

    def values(self, key: str) -> Sequence[Any]:
        """Return the member with one of ``keys`` from each layer, or ``MISSING``."""

    def places(self, names: Sequence[str]) -> Iterator[MemberInputs]:
        """Yield every place at which ``LineField.locate_in`` may find one of these names."""


class FlatMembers(ABC):
    """Members that are texts."""

    @property
    @abstractmethod
    def keys(self) -> Set[str]:
        """The keys that the layers may have."""

    @abstractmethod
    def values(self, key: str) -> Sequence[Any]:
        """Return the member with one of ``keys`` from each layer, or ``MISSING``."""

    def places(self, names: Sequence[str]) -> Iterator[MemberInputs]:
        """Yield the members that have one of these names."""
        for name in filter(self.keys.__contains__, names):
            yield (name,), self.values(name)


class ListedMembers(FlatMembers):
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
