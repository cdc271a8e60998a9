"""Maps the names in a client's certificate to a principal. This module does no I/O.

The rules have the syntax of Kafka's ``ssl.principal.mapping.rules`` (KIP-371). A rule is matched
against the subject, unless its pattern begins with ``DNS:``, ``URI:`` or ``email:``. A rule that
was written for Kafka therefore never matches a subject alternative name (SAN).
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from millstream_metadata.security.principals import check_user_name
from millstream_protocol.errors import ServiceError

DEFAULT_RULES = "DEFAULT"

_TEXT = r"((?:\\.|[^\\/])*)"
_RULE = re.compile(rf"\s*(?:DEFAULT|RULE:{_TEXT}/{_TEXT}/([LU]?))\s*(?:,\s*|\Z)")
# In a replacement: an escaped character, or a reference to a group.
_SPECIAL = re.compile(r"\\(.)|\$([0-9]*)")
# The keys of gRPC's authentication context, by the prefix with which a pattern selects them.
_SAN_KEYS = {"DNS:": "peer_dns", "URI:": "peer_uri", "email:": "peer_email"}

_Names = Mapping[str, Iterable[bytes]]


class MappedPrincipal(NamedTuple):
    """The principal of a certificate, or the reason why it has none. Both are empty if there is no
    certificate."""

    principal: str = ""
    problem: str = ""


_NO_CERTIFICATE = MappedPrincipal()


def default_principal(names: _Names) -> str:
    """Return the first SAN, or else the common name, or else the empty string."""
    found = names.get("x509_subject_alternative_name") or names.get("x509_common_name")
    return next(iter(found)).decode(errors="replace") if found else ""


class _MappingRule:
    """``RULE:pattern/replacement/case``."""

    def __init__(self, pattern: str, replacement: str, case: str) -> None:
        try:
            self._pattern = re.compile(pattern, re.ASCII)
        except re.error as error:
            raise ValueError(f"{pattern!r} is not a regular expression: {error}") from None
        for _, group in (match.groups() for match in _SPECIAL.finditer(replacement)):
            if group is not None and not (group and int(group) <= self._pattern.groups):
                raise ValueError(
                    f"${group} is not a group of {pattern!r}; write a dollar sign as \\$"
                )
        self._replacement = replacement
        self._case = case
        self._prefix = next(filter(pattern.removeprefix("^").startswith, _SAN_KEYS), "")

    def __call__(self, names: _Names) -> str:
        """Return the principal, or the empty string if the rule does not match."""
        for name in names.get(_SAN_KEYS.get(self._prefix, "x509_subject"), ()):
            if match := self._pattern.fullmatch(self._prefix + name.decode(errors="replace")):
                return self._expand(match)
        return ""

    def _expand(self, match: re.Match[str]) -> str:
        text = _SPECIAL.sub(lambda found: found[1] or match[int(found[2])] or "", self._replacement)
        return {"L": text.lower(), "U": text.upper()}.get(self._case, text)


class PrincipalMapping:
    """The rules of ``tls.principal.mapping.rules``. The first rule that yields a name applies."""

    def __init__(self, rules: str = DEFAULT_RULES, *, checks_names: bool = False) -> None:
        """With ``checks_names``, a certificate cannot have a reserved or invalid user name. Raises
        ValueError if the rules are malformed."""
        self._rules: list[Callable[[_Names], str]] = []
        position = 0
        while position < len(rules) or not self._rules:
            if (found := _RULE.match(rules, position)) is None:
                raise ValueError(
                    f"{rules[position:]!r} does not begin with DEFAULT or "
                    "RULE:pattern/replacement/, which L or U may follow; separate rules with "
                    "commas, and write a slash within a rule as \\/"
                )
            self._rules.append(
                default_principal if found[1] is None else _MappingRule(*found.groups())
            )
            position = found.end()
        self._checks_names = checks_names
        self._cached = lru_cache(maxsize=1024)(self._map)

    def apply(self, names: _Names) -> MappedPrincipal:
        """Map a verified certificate, given as gRPC's authentication context."""
        if not names:
            return _NO_CERTIFICATE
        return self._cached(tuple(names), *map(tuple, names.values()))

    def _map(self, keys: tuple[str, ...], *values: tuple[bytes, ...]) -> MappedPrincipal:
        names = dict(zip(keys, values, strict=True))
        principal = next(filter(None, (rule(names) for rule in self._rules)), "")
        if not principal:
            subject = b"".join(names.get("x509_subject", ())).decode(errors="replace")
            return MappedPrincipal(
                problem="no rule in tls.principal.mapping.rules matches the client's certificate, "
                f"whose subject is {subject!r}"
            )
        try:
            if self._checks_names:
                check_user_name(principal)
        except ServiceError as error:
            return MappedPrincipal(
                problem=f"the client's certificate cannot log in: {error.message}"
            )
        return MappedPrincipal(principal)


def check_rules(rules: str) -> str:
    """Return the value of the setting. Raises ValueError if it is malformed."""
    PrincipalMapping(rules)
    return rules
