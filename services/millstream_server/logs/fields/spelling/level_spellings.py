"""The ways in which a line may write the value of its level."""

from millstream_server.logs.fields.extraction.layer_levels import CODED_LEVELS
from millstream_server.logs.formats.level_names import RANKS

#: The index in ``LEVELS`` for each spelling, such as ``err``, ``Error`` and pino's ``50``.
RANKS_BY_SPELLING = {
    spell(name): rank
    for name, rank in (RANKS | CODED_LEVELS["level"]).items()
    for spell in (str.lower, str.upper, str.title)
}
