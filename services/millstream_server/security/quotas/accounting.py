"""Token buckets, and the rules that select a client's quotas. This module does no I/O."""

from collections.abc import Mapping

from millstream_metadata.security_state import QuotaEntity

#: A bucket holds the tokens of this time.
BURST_S = 1.0
# Keeps the times finite, and precise enough, for absurdly small quotas.
_RATE_MIN = 1e-6
_DEFAULT = ""

Limits = Mapping[QuotaEntity, Mapping[str, float]]


class TokenBucket:
    """A token bucket that can go into debt. It stores only the time at which it is full again."""

    def __init__(self, rate: float) -> None:
        self.rate = max(rate, _RATE_MIN)
        self._full_s = float("-inf")

    def take(self, amount: float, now_s: float) -> float:
        """Remove tokens, and return ``delay_s``."""
        self._full_s = max(self._full_s, now_s) + amount / self.rate
        return self._full_s - now_s - BURST_S

    def delay_s(self, now_s: float) -> float:
        """Return the time until the debt is paid, which is not positive if there is no debt."""
        return self._full_s - now_s - BURST_S

    def tokens(self, now_s: float) -> float:
        """Return the number of tokens, which is negative if there is a debt."""
        return min(BURST_S, -self.delay_s(now_s)) * self.rate

    def set_rate(self, rate: float, now_s: float) -> None:
        """Change the rate. A debt keeps its amount, but a lower rate never creates one."""
        rate = max(rate, _RATE_MIN)
        if (delay_s := self.delay_s(now_s)) > 0:
            self._full_s = now_s + BURST_S + delay_s * self.rate / rate
        self.rate = rate


def by_entity(quotas: Mapping[tuple[QuotaEntity, str], float]) -> Limits:
    """Group the quotas of the image by entity."""
    limits: dict[QuotaEntity, dict[str, float]] = {}
    for (entity, name), value in quotas.items():
        limits.setdefault(entity, {})[name] = value
    return limits


def select(limits: Limits, client: QuotaEntity) -> dict[str, tuple[QuotaEntity, float]]:
    """Return the owner of the bucket and the limit for each quota of a client, with Kafka's
    precedence (KIP-55). The owner has the client's own names in place of defaults."""
    client_ids = (None,) if client.client_id is None else (client.client_id, _DEFAULT, None)
    selected: dict[str, tuple[QuotaEntity, float]] = {}
    for user in (client.user, _DEFAULT, None):
        for client_id in client_ids:
            for name, value in limits.get(QuotaEntity(user, client_id), {}).items():
                owner = QuotaEntity(
                    None if user is None else client.user,
                    None if client_id is None else client.client_id,
                )
                selected.setdefault(name, (owner, value))
    return selected
