"""Strictly parses the YAML and JSON files that users write.

The expected type guides the parsing, so that every error and warning has its line. No message
quotes a value, because it may be a secret.
"""

import re
from collections.abc import Iterator
from types import UnionType
from typing import Annotated, Any, Literal, Union, cast, get_args, get_origin

import msgspec
import yaml
from msgspec import Struct
from yaml.constructor import SafeConstructor
from yaml.reader import ReaderError

from millstream.shared.text.decoding import decode_text
from millstream.shared.text.reporting import warn_once
from millstream.shared.text.slips import character_slip, line_slip
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.yaml_scalars import ScalarUse, scalar_slips, scalar_value

# Only the C version accepts JSON that is indented with tabs.
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_UNKNOWN_KEY = re.compile(r"Object contains unknown field `(.*)`", re.DOTALL)
_QUOTE_IT = "put the whole value in single quotes"
# The causes of syntax errors, by the line at which the parser stops.
_CAUSES = [
    (re.compile(pattern), cause)
    for pattern, cause in (
        (r"^[ -]*\t", "a tab; indent with spaces"),
        (r'(?::|^\s*-) +"[^"]*\\', "a backslash between double quotes; use single quotes"),
        (
            r"""(?:: +|^\s*- +|\[|, *)[*@%`!&]""",
            f"a value that begins with a sign such as * or @; {_QUOTE_IT}",
        ),
        (r""": +("[^"]*"|'[^']*') *[^\s#,\]}]""", f"text after a closing quote; {_QUOTE_IT}"),
        (r"""^[\s-]*\w+: +[^\s"'{\[].*:(\s|$)""", f"a colon inside a value; {_QUOTE_IT}"),
    )
]


class YamlMapping(
    Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """A mapping in a file."""


def parse_yaml[Content](content: bytes, source: str, kind: type[Content]) -> Content:
    """Parse YAML or JSON, and warn about probable mistakes. Raises UsageError."""
    try:
        text = decode_text(content)
    except ValueError as error:
        raise UsageError(f"{source}: {error}") from None
    document = _Document(text, source)
    try:
        root = yaml.compose(text, _LOADER)
        if root is None:
            raise UsageError(f"{source} is empty")
        return cast("Content", document.read(root, kind, "$"))
    except yaml.MarkedYAMLError as error:
        raise document.syntax_error(error) from None
    except ReaderError as error:
        character = chr(cast("int", error.character))
        line = text.count("\n", 0, text.find(character))
        raise document.error(line, f"the character {character!r} is not allowed") from None
    except RecursionError:
        raise UsageError(f"{source} is nested too deeply") from None


class _Document:
    """Converts the nodes of one file. Lines count from 0, as in PyYAML."""

    def __init__(self, text: str, source: str) -> None:
        self._lines = text.splitlines()
        self._source = source
        self._checked: set[yaml.Node] = set()

    def read(self, node: yaml.Node, kind: Any, path: str, key: yaml.Node | None = None) -> Any:
        """Return a node as an instance of ``kind``. ``key`` is its key in a mapping."""
        value: Any
        if isinstance(node, yaml.MappingNode):
            value = self._mapping(node, kind, path)
        elif isinstance(node, yaml.SequenceNode):
            item_kind = _arguments(kind, tuple, list)[0]
            value = [
                self.read(item, item_kind, f"{path}[{at}]") for at, item in enumerate(node.value)
            ]
        else:
            value = self._scalar(cast("yaml.ScalarNode", node), kind, path, key)
        try:
            return msgspec.convert(value, kind)
        except msgspec.ValidationError as error:
            problem = f"{error} - at `{path}`"
            if unknown := _UNKNOWN_KEY.fullmatch(str(error)):
                problem += f"; the valid keys are {', '.join(_fields_in(kind))}"
                node = next((one for one, _ in node.value if one.value == unknown[1]), node)
            is_quoted = isinstance(node, yaml.ScalarNode) and node.style and "got `str`" in problem
            cause = "quotes, which make the value a text" if is_quoted else None
            raise self.error(node.start_mark.line, problem, cause) from None

    def error(self, line: int, problem: str, cause: str | None = None) -> UsageError:
        """Return the error for a line, with its probable cause."""
        text = self._line(line)
        if cause := line_slip(text, text.partition(":")[2]) or cause:
            problem += f"; this line has {cause}"
        elif found := next(self._misleading_lines(), None):
            problem += f"; {found}"
        return UsageError(f"{self._place(line)}: {problem}")

    def syntax_error(self, error: yaml.MarkedYAMLError) -> UsageError:
        """Return the error for a file that is not YAML."""
        line = error.problem_mark.line if error.problem_mark else 0
        problem = ", ".join(filter(None, (error.context, error.problem)))
        if "quoted scalar" in problem and error.context_mark and "escape" not in problem:
            return self.error(error.context_mark.line, problem, "a quote that is not closed")
        # An unknown tag or alias is a part of a value, which may be a secret.
        problem = re.sub(r"(the tag|undefined alias) '.*", r"\1", problem)
        causes = (cause for pattern, cause in _CAUSES if pattern.search(self._line(line)))
        return self.error(line, problem, next(causes, None))

    def _misleading_lines(self) -> Iterator[str]:
        """Describe the lines whose structure is not what it seems, which causes errors in other
        lines."""
        for number, text in enumerate(self._lines, 1):
            key, colon, value = text.partition(":")
            if "#" not in key and (slip := character_slip(key + colon + value[:1])):
                yield f"line {number} has {slip}"

    def _mapping(self, node: yaml.MappingNode, kind: Any, path: str) -> dict[Any, Any]:
        self._check_keys(node, is_declared=kind is not Any)
        SafeConstructor().flatten_mapping(node)
        fields = _fields_in(kind)
        key_kind, value_kind = _arguments(kind, dict)
        mapping = {}
        # Merged pairs come first, and those that the mapping replaces are not checked.
        for key, value in {key.value: (key, value) for key, value in node.value}.values():
            name = self.read(key, str if key_kind is Any else key_kind, path)
            mapping[name] = self.read(value, fields.get(name, value_kind), f"{path}.{name}", key)
        return mapping

    def _check_keys(self, node: yaml.MappingNode, *, is_declared: bool) -> None:
        """Report a duplicate key, of which only the last value would apply."""
        if node in self._checked:  # It now has the pairs of its merges.
            return
        self._checked.add(node)
        seen = set()
        for key, value in node.value:
            line = key.start_mark.line
            if not isinstance(key, yaml.ScalarNode):
                raise self.error(line, "a key must be a text", f"braces or brackets; {_QUOTE_IT}")
            if key.value in seen:
                if is_declared:
                    raise self.error(line, f"duplicate key `{key.value}`")
                warn_once(self._place(line), f"duplicate key `{key.value}`; the last one applies")
            seen.add(key.value)
            if key.tag.endswith(":merge"):
                for merged in value.value if isinstance(value, yaml.SequenceNode) else [value]:
                    if isinstance(merged, yaml.MappingNode):
                        self._check_keys(merged, is_declared=is_declared)

    def _scalar(self, node: yaml.ScalarNode, kind: Any, path: str, key: yaml.Node | None) -> Any:
        types = set(_alternatives(kind))
        use = next((one for one in get_args(kind) if isinstance(one, ScalarUse)), None)
        line = node.start_mark.line
        try:
            value = scalar_value(node, types, use)
        except ValueError as error:
            raise self.error(line, f"{error} - at `{path}`") from None
        rest = self._line(node.end_mark.line)[node.end_mark.column :]
        is_json = not isinstance(key, yaml.ScalarNode) or key.style == '"'
        for slip in scalar_slips(node, value, use, rest, is_json=is_json):
            warn_once(self._place(line), slip)
        return value

    def _line(self, line: int) -> str:
        return self._lines[line] if line < len(self._lines) else ""

    def _place(self, line: int) -> str:
        return f"{self._source}, line {min(line + 1, len(self._lines))}"


def _alternatives(kind: Any) -> Iterator[Any]:
    """Yield the types that a union allows, without their annotations."""
    origin = get_origin(kind)
    if origin is Annotated:
        yield from _alternatives(get_args(kind)[0])
    elif origin in (Union, UnionType):
        for each in get_args(kind):
            yield from _alternatives(each)
    else:
        yield str if origin is Literal else kind


def _arguments(kind: Any, *containers: type) -> tuple[Any, ...]:
    """Return the type arguments of the alternative that is one of these containers."""
    found = (get_args(each) for each in _alternatives(kind) if get_origin(each) in containers)
    return next(found, (Any, Any))


def _fields_in(kind: Any) -> dict[str, Any]:
    """Return the type of each key of an entry."""
    for each in _alternatives(kind):
        if isinstance(each, type) and issubclass(each, Struct):
            return {field.encode_name: field.type for field in msgspec.structs.fields(each)}
    return {}
