"""The interface of members, and the members of layers that have no nested values."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence, Set
from itertools import repeat
from typing import Any, NamedTuple, Protocol

import msgspec

from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.parsing.json_object import RepeatedValues

#: The value of a member that a layer lacks.
MISSING = msgspec.UNSET


class Members(Protocol):
    """``Layer.fields`` for each of some layers."""

    @property
    def keys(self) -> Set[str]:
        """The keys that the layers may have."""

    def values(self, key: str) -> Sequence[Any]:
        """Return the member with one of ``keys`` from each layer, or ``MISSING``."""


class MemberTexts(NamedTuple):
    """The texts that some layers have under one key."""

    #: The ascending index of each text's layer. It repeats if the layer repeats the key.
    owners: Integers
    values: CodedValues


class TextMembers(ABC):
    """Members that are parts of a text. Each key is extracted once, on first use."""

    def __init__(self, layer_count: int) -> None:
        self._layer_count = layer_count
        self._texts: dict[str, MemberTexts] = {}

    @abstractmethod
    def _extract(self, key: str) -> MemberTexts: ...

    def texts(self, key: str) -> MemberTexts:
        """Return all texts with one of ``keys``."""
        if key not in self._texts:
            self._texts[key] = self._extract(key)
        return self._texts[key]

    def values(self, key: str) -> Sequence[Any]:
        """Return the member with one of ``keys`` from each layer, or ``MISSING``."""
        owners, texts = self.texts(key)
        values = objects_of(repeat(MISSING), self._layer_count)
        found = texts.objects()
        values[owners] = found
        for owner in set(owners[1:][owners[1:] == owners[:-1]].tolist()):
            start, end = owners.searchsorted([owner, owner + 1])
            values[owner] = RepeatedValues(found[start:end])
        return values.tolist()  # type: ignore[no-any-return]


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
