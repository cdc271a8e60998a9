"""Strictly parses the files that declare the contents of a cluster."""

import re
from typing import Any, TypeVar, get_args

import msgspec
import yaml
from msgspec import Struct

from millstream_server.cli.invocation.failures import UsageError

_Content = TypeVar("_Content")
_UNKNOWN_KEY = re.compile(r"Object contains unknown field `.*?`(?: - at `(.*)`)?")


class YamlMapping(
    Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """A mapping in a file."""


def parse_yaml(content: bytes, source: str, kind: type[_Content]) -> _Content:
    """Parse YAML or JSON. Raises UsageError, which quotes no line, because it may hold a secret."""
    # This is the loader of msgspec. Only the C version accepts JSON that is indented with tabs.
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    try:
        root = yaml.compose(content, loader)
        parsed = msgspec.yaml.decode(content, type=kind)
    except yaml.MarkedYAMLError as error:
        line = f", line {error.problem_mark.line + 1}" if error.problem_mark else ""
        problem = ", ".join(filter(None, (error.context, error.problem)))
        raise UsageError(f"{source}{line}: {problem}") from None
    except (yaml.YAMLError, msgspec.DecodeError) as error:
        problem = str(error).splitlines()[0]
        if unknown := _UNKNOWN_KEY.fullmatch(problem):
            problem += f"; the valid keys are {', '.join(_keys_at(kind, unknown[1] or ''))}"
        raise UsageError(f"{source}: {problem}") from None
    _check_unique_keys(root, source)
    return parsed


def _keys_at(kind: Any, path: str) -> list[str]:
    """Return the keys of the mapping at a path such as ``$.rules[0]``."""
    for key in re.findall(r"\.(\w+)", path):
        kind = _fields_in(kind).get(key)
    return list(_fields_in(kind))


def _fields_in(kind: Any) -> dict[str, Any]:
    """Return the type of each key of an entry, which may be optional or in a list."""
    if isinstance(kind, type) and issubclass(kind, Struct):
        return {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
    return next(filter(None, map(_fields_in, get_args(kind))), {})


def _check_unique_keys(node: yaml.Node | None, source: str) -> None:
    """Raise UsageError for a duplicate key, of which PyYAML would keep only the last value."""
    if isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _check_unique_keys(item, source)
    elif isinstance(node, yaml.MappingNode):
        seen = set()
        for key, value in node.value:
            if key.value in seen:
                line = key.start_mark.line + 1
                raise UsageError(f"{source}, line {line}: duplicate key `{key.value}`")
            seen.add(key.value)
            _check_unique_keys(value, source)
