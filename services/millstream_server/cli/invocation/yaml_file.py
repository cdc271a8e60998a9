"""Parses the YAML and JSON files that users write.

A value is read as the type of its key, so ``3`` is a number of partitions, while ``1.10`` and
``007`` keep their spelling in a label. No message quotes a value, because it may be a secret.
"""

import re
from io import BytesIO
from typing import Any, get_args

import msgspec
from ruamel.yaml import YAML
from ruamel.yaml.constructor import ConstructorError, SafeConstructor
from ruamel.yaml.error import MarkedYAMLError
from ruamel.yaml.nodes import MappingNode, ScalarNode
from ruamel.yaml.reader import ReaderError
from ruamel.yaml.scanner import Scanner
from ruamel.yaml.tokens import ScalarToken

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.runtime.text.settings_files import no_break_space_note

_UNKNOWN_KEY = re.compile(r"Object contains unknown field `(.*?)`(?: - at `(\$[^`]*)`)?", re.DOTALL)
# A longer key may contain its value, as in ``{url:https://...}``.
_PRINTABLE_KEY = re.compile(r"[^:=]{1,40}")
# The parser quotes single characters, but also tags and aliases, which may be unquoted secrets.
_QUOTED_NAME = re.compile(r"\b(tag|handle|alias) ['\"].*", re.DOTALL)
# What follows the # of an intended comment. The reader returns NUL at the end of the file.
_COMMENT_GAPS = " \t\r\n\0#"
_SYNTAX_ADVICE = "use spaces, not tabs, and put a value with special characters in single quotes"
_TYPE_ADVICE = {
    "Expected `int": "write a whole number without leading zeros, separators or a unit",
    "Expected `bool": "write true or false",
    "got `null`": "write a value, or remove the key",
}


class YamlMapping(
    msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """A mapping in a file."""


class _TextConstructor(SafeConstructor):
    """Constructs every value except null as a text, which ``msgspec.convert`` then converts."""

    def construct_text(self, node: ScalarNode) -> str:
        text: str = self.construct_scalar(node)
        # A regex with a backspace is valid, so a mask would hide nothing.
        if "\b" in text:
            problem = "between double quotes, \\b is a backspace; use single quotes"
            raise _ContentError(None, None, problem, node.start_mark)
        # JSON writes an emoji as two escapes, which ruamel.yaml does not join.
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")

    def flatten_mapping(self, node: MappingNode) -> None:
        """Reject duplicate keys. The library's check quotes their values, and misses the mappings
        that have a merge key."""
        if node.merge is None:  # Otherwise it was checked before its merge.
            seen = set()
            for key, _ in node.value:
                if not isinstance(key, ScalarNode):
                    raise ConstructorError(None, None, "a key must be a text", key.start_mark)
                if key.value in seen:
                    problem = f"duplicate key {_shown(key.value)}"
                    raise _ContentError(None, None, problem, key.start_mark)
                seen.add(key.value)
        super().flatten_mapping(node)


class _ContentError(ConstructorError):
    """An error that needs no advice on syntax."""


class _Scanner(Scanner):
    def scan_plain(self) -> ScalarToken:
        """Reject ``order #123``. YAML reads it as ``order``, so a drop would remove more."""
        token: ScalarToken = super().scan_plain()
        is_same_line = self.reader.line == token.end_mark.line
        if is_same_line and self.reader.peek() == "#" and self.reader.peek(1) not in _COMMENT_GAPS:
            problem = "# ends the value; put the value in single quotes, or a space after #"
            raise _ContentError(None, None, problem, token.end_mark)
        return token


for _tag in ("str", "bool", "int", "float", "timestamp", "value"):
    _TextConstructor.add_constructor(f"tag:yaml.org,2002:{_tag}", _TextConstructor.construct_text)


def parse_yaml[Content](content: bytes, source: str, kind: type[Content]) -> Content:
    """Parse YAML 1.2 or JSON. Raises UsageError."""
    document = _load(content, source)
    if document is None:
        raise UsageError(f"{source} is empty")
    try:
        return msgspec.convert(document, kind, strict=False)
    except msgspec.ValidationError as error:
        raise UsageError(f"{source}: {_explained(str(error), kind)}") from None


def _load(content: bytes, source: str) -> Any:
    yaml = YAML(typ="safe", pure=True)  # The parser in C knows only YAML 1.1.
    yaml.Scanner, yaml.Constructor = _Scanner, _TextConstructor
    try:
        return yaml.load(BytesIO(content))  # Warnings about a stream do not quote its lines.
    except MarkedYAMLError as error:
        problem = _QUOTED_NAME.sub(r"\1", error.problem)
        if error.context:
            start = f" in line {error.context_mark.line + 1}" if error.context_mark else ""
            problem = f"{error.context}{start}, {problem}"
        advice = "" if isinstance(error, _ContentError) else f"; {_SYNTAX_ADVICE}"
        note = no_break_space_note(content.decode(errors="replace"))
        place = f"{source}, line {error.problem_mark.line + 1}"
        raise UsageError(f"{place}: {problem}{note}{advice}") from None
    except ReaderError as error:
        raise UsageError(
            f"{source} is not UTF-8 text: {error.reason} at position {error.position}"
        ) from None
    except ValueError, OverflowError:
        raise UsageError(f"{source} has an invalid \\U escape; use single quotes") from None
    except AssertionError:
        raise UsageError(f"{source} names an unknown version of YAML") from None
    except RecursionError:
        raise UsageError(f"{source} is nested too deeply") from None


def _explained(problem: str, kind: Any) -> str:
    """Add the next step to an error of msgspec."""
    if unknown := _UNKNOWN_KEY.fullmatch(problem):
        path = unknown[2] or "$"
        for key in re.findall(r"\w+", path):
            kind = get_args(kind)[0] if key.isdigit() else _types_by_key(kind)[key]
        valid = ", ".join(_types_by_key(kind))
        return f"unknown field {_shown(unknown[1])} at `{path}`; the valid keys are {valid}"
    advice = [text for part, text in _TYPE_ADVICE.items() if part in problem]
    return "; ".join([problem, *advice[:1]])


def _types_by_key(kind: Any) -> dict[str, Any]:
    return {field.encode_name: field.type for field in msgspec.structs.fields(kind)}


def _shown(key: str) -> str:
    """Quote a key, with escapes for its invisible characters."""
    if not _PRINTABLE_KEY.fullmatch(key):
        return "(write `key: value`, with a space after the colon)"
    return f"`{repr(key)[1:-1]}`"
