"""Parses the schema with which a record was written, and reads its primitive values.

The registry has validated the schema. fastavro receives a *bare* form of it with the same bytes:
it has no logical types, and each branch of a union is wrapped in a record whose only field is named
by the branch's index. The result then shows which branch was written.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from io import BytesIO
from itertools import count
from typing import Any

from millstream.shared.avro.strictness import VarintCheck, strict

#: A type of a writer's schema. References are replaced by the types that they name, so it may
#: contain itself. A union has the type ``union``, and ``branches``.
Node = dict[str, Any]

_PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
# Records that repeat each other double this number with each level, and still need no bytes.
_EMPTY_VALUES_MAX = 1000


def import_fastavro() -> Any:
    """Import the library, which is an extra. Raises ImportError."""
    try:
        import fastavro
    except ImportError:
        raise ImportError(
            "Avro, which a Topic of a Pydantic model or a dataclass uses, needs fastavro: "
            "pip install 'millstream[avro]'"
        ) from None
    return fastavro


def parse(text: str, dependencies: Iterable[str], *, is_partial: bool = False) -> Node:
    """Parse a schema, after the schemas that define the names which it uses.

    With ``is_partial``, a name without a definition has the type ``unknown``.
    """
    named: dict[str, Node] = defaultdict(lambda: {"type": "unknown"}) if is_partial else {}
    for dependency in dependencies:
        _parse(json.loads(dependency), "", named)
    return _parse(json.loads(text), "", named)


def _parse(schema: Any, namespace: str, named: dict[str, Node]) -> Node:
    if isinstance(schema, list):
        return {"type": "union", "branches": [_parse(one, namespace, named) for one in schema]}
    if isinstance(schema, str):
        if schema in _PRIMITIVES:
            return {"type": schema}
        return named.get(f"{namespace}.{schema}") or named[schema]
    node: Node = dict(schema)
    kind = node["type"] = "record" if schema["type"] == "error" else schema["type"]
    if kind in ("record", "enum", "fixed"):
        own, _, node["name"] = schema["name"].rpartition(".")
        namespace = own or schema.get("namespace", namespace) or ""
        named[f"{namespace}.{node['name']}".removeprefix(".")] = node
        if kind == "record":
            node["fields"] = [
                {**field, "type": _parse(field["type"], namespace, named)}
                for field in schema["fields"]
            ]
    elif kind in ("array", "map"):
        part = "items" if kind == "array" else "values"
        node[part] = _parse(schema[part], namespace, named)
    elif kind not in _PRIMITIVES:
        return _parse(kind, namespace, named)
    return node


def is_tagged(union: Node) -> bool:
    """False if None alone tells the branches apart, so that they need no wrapping."""
    return len([branch for branch in union["branches"] if branch["type"] != "null"]) > 1


def datum_reader(root: Node) -> Callable[..., Any]:
    """Return the function that reads a whole payload. Raises ValueError.

    Its optional second argument opens the payload as a stream, which can limit the reading."""
    fastavro = import_fastavro()
    # fastavro would parse any other type than a record again for each payload.
    is_wrapped = root["type"] != "record"
    wrapper = {"type": "record", "fields": [{"name": "value", "type": root}]}
    schema = strict(fastavro.parse_schema(_bare_schema(wrapper if is_wrapped else root)))
    check_varints = VarintCheck(root).check
    read_from = fastavro.schemaless_reader

    def read(payload: bytes, open_stream: Callable[[bytes], BytesIO] = BytesIO) -> Any:
        stream = open_stream(payload)
        try:
            datum = read_from(stream, schema, None)
            check_varints(payload)
        except EOFError, LookupError, OverflowError:
            raise ValueError("its bytes are truncated, or do not match its schema") from None
        except RecursionError:
            raise ValueError("it is nested too deeply") from None
        if left := len(payload) - stream.tell():
            raise ValueError(f"{left} bytes follow the value, so it does not match its schema")
        return datum["value"] if is_wrapped else datum

    return read


def _bare_schema(root: Node) -> Any:
    names: dict[int, str] = {}
    numbers = count()
    empty: dict[int, int] = {}

    def bare(node: Node) -> Any:
        kind = node["type"]
        if kind == "union":
            if not is_tagged(node):
                return list(map(bare, node["branches"]))
            tags = enumerate(node["branches"])
            return [record(f"n{next(numbers)}", [(f"b{index}", one)]) for index, one in tags]
        if kind == "array":
            # A few bytes could declare so many of these items that reading them would never end.
            if _empty_values(node["items"], empty):
                raise ValueError("its schema has an array whose items hold no data")
            return {"type": kind, "items": bare(node["items"])}
        if kind == "map":
            return {"type": kind, "values": bare(node["values"])}
        if kind in _PRIMITIVES:
            return kind
        if id(node) in names:
            return names[id(node)]
        name = names[id(node)] = f"n{next(numbers)}"
        if kind == "record":
            if _empty_values(node, empty) > _EMPTY_VALUES_MAX:
                raise ValueError("its schema has a huge record that holds no data")
            return record(name, [(field["name"], field["type"]) for field in node["fields"]])
        part = "symbols" if kind == "enum" else "size"
        return {"type": kind, "name": name, part: node[part]}

    def record(name: str, fields: list[tuple[str, Node]]) -> Any:
        written = [{"name": field, "type": bare(node)} for field, node in fields]
        return {"type": "record", "name": name, "fields": written}

    return bare(root)


def _empty_values(node: Node, known: dict[int, int]) -> int:
    """Return the number of values in a type that takes no bytes, and 0 for any other type."""
    if node["type"] != "record":
        return int(node["type"] == "null" or (node["type"] == "fixed" and not node["size"]))
    if id(node) not in known:
        known[id(node)] = 0
        counts = [_empty_values(field["type"], known) for field in node["fields"]]
        known[id(node)] = 1 + sum(counts) if all(counts) else 0
    return known[id(node)]


def is_recursive(root: Node) -> bool:
    """True if a type contains itself, so that its values can have any depth."""
    is_open: dict[int, bool] = {}

    def has_cycle(node: Node) -> bool:
        if id(node) not in is_open:
            is_open[id(node)] = True
            is_open[id(node)] = any(map(has_cycle, _parts(node)))
        return is_open[id(node)]

    return has_cycle(root)


def _parts(node: Node) -> list[Node]:
    match node["type"]:
        case "record":
            return [field["type"] for field in node["fields"]]
        case "union":
            return list(node["branches"])
        case "array":
            return [node["items"]]
        case "map":
            return [node["values"]]
    return []
