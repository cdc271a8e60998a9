"""Shows the name of an unknown field in an error, unless the name may be a secret."""

import re

# The keys of a misdirected log line can be data, such as e-mail addresses and tokens.
_USUAL_NAME = re.compile(r"@?[A-Za-z_][A-Za-z_.-]{0,39}\d{0,2}", re.ASCII)


def quoted_name(name: str) -> str:
    """Return a name in quotes, or only its length if it does not look like a field's name."""
    return repr(name) if _USUAL_NAME.fullmatch(name) else f"<a name of {len(name)} characters>"
