"""The type variables for the keys and values of records, which have any type by default."""

from typing import Any, TypeVar

K = TypeVar("K", default=Any)
V = TypeVar("V", default=Any)
V_co = TypeVar("V_co", covariant=True, default=Any)
V_contra = TypeVar("V_contra", contravariant=True, default=Any)
ColumnItem = TypeVar("ColumnItem", default=bytes | None)
