"""The terms that find the records that a mask would change, such as ``secret=<email>``."""

import re

from millstream_server.logs.masking.rule import MaskRule

_BARE_NAME = re.compile(r"[\w.@/-]+")


def query_of_mask(rule: MaskRule) -> str:
    """Return the query for the records that a mask would change."""
    terms = [f"secret=<{name}>" for name in rule.detectors]
    names = [name if _BARE_NAME.fullmatch(name) else _quoted(name) for name in rule.fields]
    terms += [f"secret_field=<{name}>" for name in names]
    terms += [f"secret_regex=<{_quoted(expression)}>" for expression in rule.regexes]
    return " OR ".join(terms)


def _quoted(text: str) -> str:
    """Quote a text for the parser, which leaves the backslashes of an expression to RE2."""
    escaped = re.sub(r'\\.|"', lambda found: found[0].rjust(2, "\\"), text, flags=re.DOTALL)
    return f'"{escaped}"'
