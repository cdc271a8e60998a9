"""Changes single settings in a file that its owner also edits, and keeps all other lines."""

import re
import tomllib
from collections.abc import Mapping, MutableMapping
from pathlib import Path
from typing import Any

import tomlkit
from tomlkit.exceptions import TOMLKitError

from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import CommandError

_SPECIAL_IN_VARIABLES = re.compile(r'["\\$`]')


def with_toml_settings(text: str, settings: Mapping[str, str]) -> str:
    """Return TOML in which the dotted keys have these values. Raises CommandError if a new key
    conflicts with a table."""
    try:
        for name, value in settings.items():
            # tomlkit cannot always edit a document to which it has added dotted keys.
            document = tomlkit.parse(text)
            if not _replace(document, name, value):
                document.append(tomlkit.key(name.split(".")), value)
            text = document.as_string()
        tomllib.loads(text)  # The node reads the file with this stricter parser.
    except (TOMLKitError, tomllib.TOMLDecodeError) as error:
        raise CommandError(
            f"cannot change the node's settings ({error}): edit the file yourself"
        ) from None
    return text


def _replace(table: MutableMapping[str, Any], name: str, value: str) -> bool:
    """Replace each value of a setting, however tables and quotes divide its name. Return False if
    it has none."""
    is_found = False
    for key, old in list(table.items()):
        if isinstance(old, MutableMapping):
            if name.startswith(f"{key}."):
                is_found |= _replace(old, name.removeprefix(f"{key}."), value)
        elif key == name:
            table[key], is_found = value, True
    return is_found


def with_variables(text: str, variables: Mapping[str, str]) -> str:
    """Return a systemd environment file in which the variables have these values."""
    for name, value in variables.items():
        escaped = _SPECIAL_IN_VARIABLES.sub(r"\\\g<0>", value)
        text = _with_line(text, name, f'{name}="{escaped}"')
    return text


def is_assigned(text: str, name: str) -> bool:
    """Return True if a systemd environment file sets a variable."""
    return _assignment(name).search(text) is not None


def set_variables(path: Path, variables: Mapping[str, str]) -> bool:
    """Create or change a systemd environment file, which only root can read. Returns True if its
    text has changed. Raises OSError."""
    text = path.read_text() if path.exists() else ""
    changed = with_variables(text, variables)
    write_file(path, changed.encode(), is_secret=True)
    return changed != text


def _assignment(key: str) -> re.Pattern[str]:
    return re.compile(rf"^[ \t]*{re.escape(key)}[ \t]*=.*$", re.MULTILINE)


def _with_line(text: str, key: str, line: str) -> str:
    assignment = _assignment(key)
    if assignment.search(text):
        return assignment.sub(lambda _: line, text)
    separator = "\n" if text and not text.endswith("\n") else ""
    return f"{text}{separator}{line}\n"
