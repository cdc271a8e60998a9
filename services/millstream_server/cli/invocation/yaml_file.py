"""Strictly parses the files that declare the contents of a cluster."""

from typing import TypeVar

import msgspec
import yaml
from msgspec import Struct

from millstream_server.cli.invocation.failures import UsageError

_Content = TypeVar("_Content")


class Entry(Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True):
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
        raise UsageError(f"{source}: {str(error).splitlines()[0]}") from None
    _check_unique_keys(root, source)
    return parsed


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
