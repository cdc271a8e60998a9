"""Sets names apart from the words of a notice.

"The policy health has dropped lines" is hard to read, so a notice has names, queries and commands
between backticks. A terminal shows the backticks, and the console shows their content as code.
"""

from collections.abc import Iterable


def as_code(name: str) -> str:
    """Return a name between backticks. As in Markdown, a name that contains one gets two."""
    return f"`` {name} ``" if "`" in name else f"`{name}`"


def listed_as_code(names: Iterable[str], separator: str = ", ") -> str:
    """Return several names, each between backticks."""
    return separator.join(map(as_code, names))
