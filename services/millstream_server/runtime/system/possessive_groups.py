"""Repairs the possessive repetition of a group in ``re`` of Python 3.11.0 to 3.11.4.

Debian 12 has Python 3.11.2. There, a repetition that fails halfway keeps the characters that it has
consumed, so that ``(?:ab?c)*+`` matches ``a`` (CPython's gh-100061 and gh-106052). Masks then miss
secrets, and lines get wrong fields.

An atomic group does restore the position, and ``(?>ab?c)*+`` means the same. Changing the compiler,
instead of the patterns, also covers those that are assembled at run time, and keeps the text of the
formats that sealed files have recorded. Only the affected versions reach the private names, so a
later Python cannot break this code. The SDK must not change the interpreter of an application, so
its own patterns have atomic groups.
"""

import re
from collections.abc import Iterable
from typing import Any

# An operation of a parsed pattern, and its argument.
_Node = tuple[object, Any]


def repair_possessive_groups() -> None:
    """Make the patterns that this process compiles from now on correct, if Python has the bug."""
    if re.fullmatch("(?:ab?c)*+", "a") is None:
        return
    compiler = vars(re)["_compiler"]
    compile_nodes = compiler._compile

    def repaired(node: _Node) -> _Node:
        operation, argument = node
        if operation is not compiler.POSSESSIVE_REPEAT:
            return node
        least, most, body = argument
        if compiler._simple(body):  # Other, correct code repeats a single character.
            return node
        atomic_body = type(body)(body.state, [(compiler.ATOMIC_GROUP, body)])
        return operation, (least, most, atomic_body)

    def compile_repaired(code: list[int], nodes: Iterable[_Node], flags: int) -> None:
        compile_nodes(code, map(repaired, nodes), flags)

    # The function calls itself by this name for each nested part of a pattern.
    compiler._compile = compile_repaired
    re.purge()
