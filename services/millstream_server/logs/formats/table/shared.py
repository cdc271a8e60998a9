"""The parts of patterns and samples that several families use."""

from millstream_server.logs.formats.level_names import RANKS

SYSLOG_LEVELS = ("emergency", "alert", "critical", "error", "warning", "notice", "info", "debug")
LEVEL_LETTERS = {"debug": "D", "info": "I", "warning": "W", "error": "E", "critical": "F"}
STATUS_LEVELS = {"info": r"[0-3]\d\d", "warning": r"4\d\d", "error": r"5\d\d"}

#: A regular expression for the text between double quotes.
QUOTED = r'(?:[^"\\]++|\\.)*+'
#: Ends a key and precedes its value, also within other JSON.
BEFORE_VALUE = r'\\*"[\\": \t\r\nnrt]+'
ISO_TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[-+]\d\d:?\d\d)"
UPPER_LEVEL = rf"(?:{'|'.join(RANKS).upper()})(?:[1-8]|[-+]\d\d?)?\b"
LEVEL = rf"(?i:{UPPER_LEVEL})"

SAMPLE_TIME = "2026-01-31T12:00:00.123Z"
#: The fields that most samples have.
MESSAGE = {"message": "no stock"}
MESSAGE_AND_TIME = {**MESSAGE, "time": SAMPLE_TIME}
