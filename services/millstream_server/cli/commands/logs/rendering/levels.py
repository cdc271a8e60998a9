"""The short names and the colors of severity levels."""

from millstream_server.cli.commands.logs.rendering.terminal_text import BLUE, GREEN, RED, YELLOW
from millstream_server.logs.fields.own_values.levels import usual_name

_SHORT_NAMES = {"WARNING": "WARN", "CRITICAL": "CRIT", "EMERGENCY": "EMERG"}
_STYLES = {
    "TRACE": BLUE,
    "DEBUG": BLUE,
    "INFO": GREEN,
    "SUCCESS": GREEN,
    "NOTICE": GREEN,
    "WARNING": YELLOW,
    "ERROR": RED,
    "CRITICAL": "35",
    "ALERT": "35",
    "EMERGENCY": "35",
}


def short_level(level: str) -> str:
    """Return the name under which a level is shown. A query accepts it too."""
    name = usual_name(level)
    return _SHORT_NAMES.get(name, name)


def level_style(level: str) -> str | None:
    """Return the color of a level, or None if the text is not the name of a level."""
    return _STYLES.get(usual_name(level))
