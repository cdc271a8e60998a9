"""The typed keyword arguments of the Python clients, from their settings."""

from dataclasses import fields
from typing import Any

from millstream._client.config import CLIENTS, SYNONYMS, ClientConfig
from millstream.shared.units import unit_of


def option_type(setting: Any) -> str:
    if setting.name == "bootstrap_servers":
        return "str | Sequence[str]"
    if setting.name == "acks":
        return "int | str"
    if setting.name == "token_callback":
        return "Callable[[], Any] | None"
    if setting.name == "token_file":
        return "str | PathLike[str] | None"
    if setting.metadata.get("credential"):
        return "str | None"
    if setting.metadata["callable"]:
        return "Callable[[Any], Any] | None"
    if unit_of(setting.name):
        return f"{type(setting.default).__name__} | str"
    kind = bool if setting.default is None else type(setting.default)
    return f"{kind.__name__} | None" if setting.default is None else kind.__name__


def module() -> str:
    """Return the module that declares the clients' keyword arguments for type checkers."""
    classes = []
    tables = {client.title().replace(" ", ""): table for client, table in CLIENTS.items()}
    for name, table in {"": ClientConfig, **tables}.items():
        common = {setting.name for setting in fields(ClientConfig)} if name else set()
        own = {
            setting.name: option_type(setting)
            for setting in fields(table)
            if setting.name not in common
        }
        own |= {other: own[key] for other, key in SYNONYMS.items() if key in own}
        lines = "".join(f"    {key}: {kind}\n" for key, kind in own.items())
        of = f"``{name}`` and ``Async{name}``" if name else "every client"
        base = "ClientOptions" if name else "TypedDict"
        classes.append(
            f'''class {name or "Client"}Options({base}, total=False):
    """Keywords of {of}; see ``{table.__name__}``."""
{chr(10) + lines if lines else ""}'''
        )
    return '''"""The keywords of the clients, for editors and type checkers. Written by ``make generate``."""

from collections.abc import Callable, Sequence
from os import PathLike
from typing import Any, TypedDict


''' + "\n\n".join(classes)
