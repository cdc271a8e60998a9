"""The other names under which a denial applies to a user of the identity provider.

People can often change their name at the provider, or at least its spelling. So a denial for
``eve@example.com`` also applies to ``Eve@Example.com``, and to every other name with which that
account has logged in. An ACL that allows something applies only to the exact name. The names of
known local users stay exact, as in Kafka, because an administrator has chosen them.
"""

import re
import unicodedata
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Self

from msgspec import Struct

from millstream_metadata import local_names
from millstream_metadata.security.principals import ANONYMOUS_NAME
from millstream_metadata.security_state import ProviderAccount, SecurityState

# Unicode's default-ignorable code points that count as printable, so that a name can have them.
_INVISIBLE = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)


def folded(name: str) -> str:
    """Return the form that all spellings of a name share. This is the compatibility caseless match
    of the Unicode Standard, section 3.13, without invisible characters."""
    without_case = unicodedata.normalize("NFD", _INVISIBLE.sub("", name)).casefold()
    return unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", without_case).casefold())


class Aliases(Struct, frozen=True):
    """The part of the security state that determines the aliases of a name."""

    local_users: frozenset[str]
    #: For each name of an account that has several, all of the account's names.
    renamed: Mapping[str, frozenset[str]]

    @classmethod
    def of(cls, state: SecurityState, syslog_user: str = "") -> Self:
        """Collect the names in a state."""
        local_users = local_names.local_users(state, syslog_user)
        return cls.of_users(local_users, state.provider_accounts.values())

    @classmethod
    def of_users(cls, local_users: Iterable[str], accounts: Iterable[ProviderAccount]) -> Self:
        """Collect the names of local users and of bound accounts."""
        names_by_account = defaultdict(list)
        for account in accounts:
            names_by_account[account.account_id].append(account.name)
        renamed = {
            name: frozenset(names)
            for names in names_by_account.values()
            if len(names) > 1
            for name in names
        }
        return cls(frozenset({ANONYMOUS_NAME, *local_users}), renamed)

    def folded_names(self, user: str) -> list[str]:
        """Return the sorted, folded names whose denials apply to a user."""
        if user in self.local_users:
            return []
        return sorted(set(map(folded, self.renamed.get(user, (user,)))))
