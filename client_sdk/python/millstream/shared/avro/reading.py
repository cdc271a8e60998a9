"""Reads the primitive values of a payload, with the schema that has written it.

The registry has validated the schema. fastavro receives a *bare* form of it with the same bytes:
it has no logical types, and each branch of a union is wrapped in a record whose only field is named
by the branch's index. The result then shows which branch was written.
"""

from collections.abc import Callable
from io import BytesIO
from itertools import count
from typing import Any

from millstream.shared.avro.schemas import PRIMITIVE_TYPES, Node
from millstream.shared.avro.strictness import VarintCheck, strict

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
        if kind in PRIMITIVE_TYPES:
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
