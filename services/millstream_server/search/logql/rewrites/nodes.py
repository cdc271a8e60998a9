"""Replaces nodes in a syntax tree."""

from collections.abc import Callable
from typing import Any, TypeVar, cast

from msgspec import Struct
from msgspec.structs import astuple

_Root = TypeVar("_Root")
_Node = TypeVar("_Node", bound=Struct)


def with_replaced(root: _Root, kind: type[_Node], change: Callable[[_Node], Struct]) -> _Root:
    """Return a tree in which ``change`` has replaced each outermost node of a kind."""

    def visit(node: Any) -> Any:
        if isinstance(node, kind):
            return change(node)
        if isinstance(node, Struct):
            return type(node)(*map(visit, astuple(node)))
        return tuple(map(visit, node)) if isinstance(node, tuple) else node

    return cast(_Root, visit(root))
