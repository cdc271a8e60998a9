"""Replaces nodes in a syntax tree."""

from collections.abc import Callable
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import astuple


def with_replaced[Root, Node: Struct](
    root: Root, kind: type[Node], change: Callable[[Node], Struct]
) -> Root:
    """Return a tree in which ``change`` has replaced each outermost node of a kind."""

    def visit(node: Any) -> Any:
        if isinstance(node, kind):
            return change(node)
        if isinstance(node, Struct):
            return type(node)(*map(visit, astuple(node)))
        return tuple(map(visit, node)) if isinstance(node, tuple) else node

    return cast(Root, visit(root))
