"""The public surface: Python names and parameters, command-line options, settings and protos.

``describe`` lists the surface of this tree, and ``missing`` compares it with that of a release.
A new version may add to the surface, but must not remove or reorder anything, or make it required.
"""

import builtins
import dataclasses
import enum
import importlib
import inspect
from collections.abc import Callable, Iterator
from typing import Any

import typer

import millstream
from millstream import AdminConfig, ConsumerConfig, ProducerConfig
from millstream_server.cli.main import app
from millstream_server.node.config import NodeConfig

PUBLIC_PROTOS = (
    "broker_service",
    "errors",
    "group_coordinator_service",
    "metadata_service",
    "record",
)

# A surface is a JSON object that maps each name to a nested object or to a list. A callable is
# described by its parameters, each as [name, kind, has a default].
Surface = dict[str, Any]


def describe() -> Surface:
    """Return the surface of this tree."""
    return {
        "python": {name: _describe_name(getattr(millstream, name)) for name in millstream.__all__},
        "client_keys": {
            config.__name__: {
                field.name: repr(field.default) for field in dataclasses.fields(config)
            }
            for config in (ProducerConfig, ConsumerConfig, AdminConfig)
        },
        "cli": dict(_commands(typer.main.get_command(app), "")),
        "node_keys": {
            field.alias or name: repr(field.get_default(call_default_factory=True))
            for name, field in NodeConfig.model_fields.items()
        },
        "protos": _protos(),
    }


def _describe_name(public: Any) -> Any:
    if not inspect.isclass(public):
        return "value"
    members: Surface = {"bases": _public_bases(public)}
    if dataclasses.is_dataclass(public):
        members["fields"] = [field.name for field in dataclasses.fields(public)]
    if hasattr(public, "_fields"):  # a named tuple
        members["fields"] = list(public._fields)
    if isinstance(public, enum.EnumMeta):
        members["members"] = list(public.__members__)
    for name, member in inspect.getmembers(public):
        if name == "__init__" or not name.startswith("_"):
            members[name] = _parameters(member) if callable(member) else "value"
    return members


def _public_bases(public: type) -> list[str]:
    """Return the base classes that ``millstream`` exports or that other packages define."""
    return [
        base.__name__
        for base in public.__mro__
        if base.__name__ in millstream.__all__ or not base.__module__.startswith("millstream")
    ]


def _parameters(member: Callable[..., Any]) -> list[list[Any]]:
    try:
        parameters = inspect.signature(member).parameters.values()
    except TypeError, ValueError:  # written in C
        return []
    return [[one.name, one.kind.name, one.default is not one.empty] for one in parameters]


def _commands(command: Any, path: str) -> Iterator[tuple[str, list[str]]]:
    options = (
        word
        for parameter in command.params
        for word in [*parameter.opts, *getattr(parameter, "secondary_opts", [])]
    )
    yield path or "millstream", sorted(options)
    for name, inner in getattr(command, "commands", {}).items():
        yield from _commands(inner, f"{path or 'millstream'} {name}")


def _protos() -> Surface:
    out: Surface = {}
    for name in PUBLIC_PROTOS:
        file = importlib.import_module(f"millstream.v1.{name}_pb2").DESCRIPTOR
        for message in file.message_types_by_name.values():
            _describe_message(message, out)
        for kind in file.enum_types_by_name.values():
            out[kind.full_name] = {str(value.number): value.name for value in kind.values}
        for service in file.services_by_name.values():
            for method in service.methods:
                out[f"{service.full_name}/{method.name}"] = [
                    method.input_type.full_name,
                    method.output_type.full_name,
                    method.client_streaming,
                    method.server_streaming,
                ]
    return out


def _describe_message(message: Any, out: Surface) -> None:
    out[message.full_name] = {
        str(field.number): [field.name, field.type, field.is_repeated] for field in message.fields
    }
    for inner in message.nested_types:
        _describe_message(inner, out)
    for kind in message.enum_types:
        out[kind.full_name] = {str(value.number): value.name for value in kind.values}


def missing(old: Surface, new: Surface) -> list[str]:
    """Return one line for each incompatible change from ``old`` to ``new``."""
    return list(_missing(_without_private_bases(old), new, ""))


def _without_private_bases(surface: Surface) -> Surface:
    """Remove the private base classes, which older snapshots list but no program can rely on."""
    public = {*surface["python"], *dir(builtins), *enum.__all__}
    python = {
        name: {**members, "bases": [base for base in members["bases"] if base in public]}
        if isinstance(members, dict) and "bases" in members
        else members
        for name, members in surface["python"].items()
    }
    return {**surface, "python": python}


def _missing(old: Any, new: Any, path: str) -> Iterator[str]:
    if isinstance(old, dict):
        for name, inner in old.items():
            if isinstance(new, dict) and name in new:
                yield from _missing(inner, new[name], f"{path}.{name}".lstrip("."))
            else:
                yield f"{path}.{name} is gone"
    elif path.startswith("protos."):
        if old != new:
            yield f"{path} was {old} and is {new}"
    elif isinstance(old, list) and old and isinstance(old[0], list):
        yield from _changed_call(old, new if isinstance(new, list) else [], path)
    elif isinstance(old, list):
        yield from (f"{path} lacks {one}" for one in old if one not in (new or []))


def _changed_call(old: list[Any], new: list[Any], path: str) -> Iterator[str]:
    """Yield the signature changes that break an existing call or change its meaning."""
    names = [name for name, _, _ in new]
    takes_any_name = any(kind == "VAR_KEYWORD" for _, kind, _ in new)
    for place, (name, kind, _) in enumerate(old):
        if name not in names:
            if not takes_any_name and not kind.startswith("VAR_"):
                yield f"{path} takes no {name}"
        elif kind == "POSITIONAL_OR_KEYWORD" and names.index(name) != place:
            yield f"{path} takes {name} at another place"
    known = {name for name, _, _ in old}
    for name, kind, has_default in new:
        if name not in known and not has_default and not kind.startswith("VAR_"):
            yield f"{path} needs {name}"
