"""How settings are declared, and how their values are converted and validated.

Values come from typed keyword arguments, from Kafka-style mappings, or from text files, in which
every value is a string.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import Field, field
from typing import Any

from millstream._errors import InvalidConfigError
from millstream.shared.units import Unit, is_number, unit_of

_TRUE = frozenset(("true", "1", "yes", "on"))
_FALSE = frozenset(("false", "0", "no", "off"))


def key(
    default: Any,
    documentation: str,
    *,
    minimum: float | None = None,
    choices: tuple[str, ...] = (),
    values: Mapping[str, Any] | None = None,
    upper: bool = False,
    lower: bool = False,
) -> Any:
    """Declare a setting as a dataclass field."""
    return field(
        default=default,
        metadata={
            "documentation": documentation,
            "minimum": minimum,
            "choices": choices,
            "values": values,
            "fold": str.upper if upper else str.lower if lower else None,
            "callable": False,
        },
    )


def credential_key(documentation: str) -> Any:
    """Declare a string setting that messages and ``repr`` never show. None means unset."""
    metadata = {"documentation": documentation, "callable": False, "credential": True}
    return field(default="", repr=False, metadata=metadata)


def callable_key(documentation: str) -> dict[str, Any]:
    """Return the field metadata of a setting whose value is a function or None."""
    return {"documentation": documentation, "callable": True}


_SASL = "{} is not supported: use username and password, token, token.file or token.callback"
_JKS = "{} has no meaning here: use PEM files with ssl.ca.location and ssl.certificate.location"
_UNSUPPORTED: tuple[tuple[str, str], ...] = (
    ("api.version.request", "{} has no meaning here: the protocol needs no version probing"),
    ("api.version.", "{} has no meaning here: the protocol needs no version probing"),
    ("api.version", "{} has no meaning here: the protocol needs no version probing"),
    ("broker.version.fallback", "{} has no meaning here: the protocol needs no version probing"),
    ("security.providers", _SASL),
    ("sasl.", _SASL),
    ("ssl.truststore.", _JKS),
    ("ssl.keystore.", _JKS),
    ("ssl.key.password", "{} is not supported: use a private key that is not encrypted"),
    ("key.serializer.class", "{} has no meaning here: pass a callable as key_serializer"),
    ("value.serializer.class", "{} has no meaning here: pass a callable as value_serializer"),
    ("interceptor.classes", "{} has no meaning here: wrap the calls instead"),
    ("group.protocol", "{} has no meaning here: groups are always assigned by the coordinator"),
    ("group.remote.assignor", "use partition.assignment.strategy instead of {}"),
    ("queue.buffering.max.messages", "use buffer.memory (bytes) instead of {}"),
    ("queue.buffering.max.kbytes", "use buffer.memory (bytes) instead of {}"),
    ("batch.num.messages", "use batch.size (bytes) instead of {}"),
    ("queued.max.messages.kbytes", "use fetch.max.bytes (bytes) instead of {}"),
    (
        "allow.auto.create.topics",
        "{} has no meaning here: the cluster's auto.create.topics decides",
    ),
    ("socket.", "{} has no meaning here: gRPC owns the sockets"),
    ("send.buffer.bytes", "{} has no meaning here: gRPC owns the sockets"),
    ("receive.buffer.bytes", "{} has no meaning here: gRPC owns the sockets"),
    ("metrics.", "{} has no meaning here: there is no JMX"),
    ("metric.reporters", "{} has no meaning here: there is no JMX"),
    ("schema.registry.", "{} has no meaning here: the brokers are the schema registry"),
    ("statistics.interval.ms", "{} is not supported"),
    ("debug", "{} has no meaning here: set the level of the logger 'millstream'"),
    ("log_level", "{} has no meaning here: set the level of the logger 'millstream'"),
)


def unsupported_reason(dotted_name: str) -> str | None:
    """Return why a Kafka setting is not supported, or None if it is not a known Kafka setting."""
    for prefix, reason in _UNSUPPORTED:
        if dotted_name == prefix or (prefix.endswith(".") and dotted_name.startswith(prefix)):
            return reason.format(dotted_name)
    return None


def convert(target: Field[Any], value: Any) -> Any:
    """Convert a value to the field's type. Raises InvalidConfigError, which names the setting."""
    rules = target.metadata
    name = target.name.replace("_", ".")
    if rules["callable"]:
        return _callable(name, value)
    if rules.get("credential"):
        return _credential(name, value)
    if rules["values"] is not None:
        return _listed(name, rules["values"], value)
    default = target.default
    if isinstance(default, bool) or default is None:
        return _boolean(name, value)
    if isinstance(default, int | float):
        return _number(name, value, type(default), rules["minimum"])
    return _text(name, value, rules["choices"], rules["fold"])


def _callable(name: str, value: Any) -> Callable[[Any], bytes] | None:
    if value is None or callable(value):
        return value  # type: ignore[no-any-return]
    raise InvalidConfigError(f"{name} must be callable, not {type(value).__name__}")


def _credential(name: str, value: Any) -> str:
    if value is None:
        return ""
    if name == "token.file" and isinstance(value, os.PathLike):
        value = os.fspath(value)
    if not isinstance(value, str):
        raise InvalidConfigError(f"{name} must be a string, not {type(value).__name__}")
    if name == "token.file" and value:
        return os.path.abspath(value)  # a daemon changes its directory
    return value.strip() if name == "token" else value


def _listed(name: str, values: Mapping[str, Any], value: Any) -> Any:
    text = str(value).lower()
    if text not in values:
        raise InvalidConfigError(f"{name} must be one of {', '.join(values)}, not {value!r}")
    return values[text]


def _boolean(name: str, value: Any) -> bool:
    if isinstance(value, bool):
        return value
    text = str(value).strip().lower()
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise InvalidConfigError(f"{name} must be true or false, not {value!r}")


def in_unit(name: str, value: float | str, unit: Unit, *, whole: bool = True) -> float:
    """Convert a value such as ``30d`` or ``50GB`` to a number. Raises InvalidConfigError."""
    if not isinstance(value, str):
        return value
    try:
        if is_number(value):
            return int(value) if whole else float(value)
    except ValueError:
        problem = f"must be a whole number of {unit.name}, or {unit.wanted}"
        raise InvalidConfigError(f"{name} {problem}, not {value!r}") from None
    try:
        return unit.parse(value, whole=whole)
    except ValueError as error:
        raise InvalidConfigError(f"{name} {error}, not {value!r}") from None


def _number(name: str, value: Any, kind: type, minimum: float | None) -> Any:
    unit = unit_of(name)
    amount = in_unit(name, value, unit, whole=kind is int) if unit else value
    try:
        number = kind(amount)
        if isinstance(value, bool) or (isinstance(value, float) and number != value):
            raise ValueError
    except TypeError, ValueError:
        wanted = "an integer" if kind is int else "a number"
        raise InvalidConfigError(f"{name} must be {wanted}, not {value!r}") from None
    if not (minimum is None or number >= minimum) or number == float("inf"):
        least = unit.spell(minimum) if unit and minimum else minimum
        raise InvalidConfigError(f"{name} must be at least {least}, not {value!r}")
    return number


def _text(
    name: str, value: Any, choices: tuple[str, ...], fold: Callable[[str], str] | None
) -> str:
    if not isinstance(value, str):
        raise InvalidConfigError(f"{name} must be a string, not {value!r}")
    text = fold(value) if fold else value
    if choices and text not in choices:
        raise InvalidConfigError(f"{name} must be one of {', '.join(choices)}, not {value!r}")
    return text
