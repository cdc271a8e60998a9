"""Decides when the priority of a syslog message overrules a lower level in its text.

A program's own level usually applies, because Docker gives the priority ``err`` to everything on
standard error. But a sentence may merely look as if it stated a level. With the priority ``err``::

    INFO:root:started                 info
    level=info port=80                info
    success: 0, failed: 12            error
    cannot switch to level=debug      error
"""

import re
from functools import lru_cache

from millstream_server.logs.formats.level_names import RANKS, rank_of

#: The format that takes the first word of any text for its level.
FIRST_WORD_FORMAT = "level-first"
#: The lower priorities are the defaults of ``logger``, Docker and systemd, and overrule nothing.
OVERRULING_RANKS = frozenset(range(RANKS["warning"], RANKS["emergency"] + 1))
#: The starts of a message whose first word is in brackets.
BRACKETED_STARTS = ("[", "\ufeff[")
#: Matches a message that is not a sentence, so that its pairs may state any level.
starts_with_pair = re.compile(r"\ufeff?[\w.-]++=").match


@lru_cache(maxsize=1024)
def overrules_word(priority_rank: int, facility: str | None, word: str, is_bracketed: bool) -> bool:
    """Return True if the level at the start of a message is only the first word of a sentence."""
    rank = rank_of(word)
    if priority_rank not in OVERRULING_RANKS or rank is None or rank >= priority_rank:
        return False
    # The kernel reports a hung task with the priority err and the word INFO.
    may_be_standard_error = priority_rank == RANKS["error"] and facility != "kern"
    return not (may_be_standard_error and (word.isupper() or is_bracketed))
