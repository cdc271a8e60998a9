"""Configuration of the transaction coordinator."""

from msgspec import Struct


class TransactionConfig(Struct, frozen=True):
    """Limits and intervals of the transaction coordinator. Times are in milliseconds."""

    # The longest timeout that a producer may ask for. Flink asks for one hour.
    timeout_ms_max: int = 3_600_000
    # A transactional id expires this long after its last transaction.
    id_expiration_ms: int = 604_800_000
    # The shard remembers the producers of this many expired ids, so that their predecessors stay
    # fenced.
    expired_ids_per_shard_max: int = 5_000
    # Kafka's protocol has 16 bits for an epoch. Only markers carry the highest epoch, so that every
    # epoch of a producer can be fenced.
    epoch_max: int = 32_767
    # At this limit, a new transactional id replaces the id that has been idle longest, provided
    # that it has been idle for ``timeout_ms_max`` (invariant 40, bounded resources). An id of 256
    # bytes or more counts several times.
    ids_per_shard_max: int = 100_000
    # The largest record that the log accepts. It limits the partitions and groups of a transaction.
    record_bytes_max: int = 1024 * 1024
    # How long a request waits for the markers of the previous transaction.
    completion_wait_ms: int = 3_000
    # The timeout of one attempt to write markers, and the initial and the maximum backoff.
    marker_timeout_ms: int = 10_000
    marker_retry_ms: int = 20
    marker_retry_ms_max: int = 1_000
    # A warning is logged if the markers of a transaction are still not written after this long.
    marker_warning_ms: int = 30_000

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field."""
        for name in self.__struct_fields__:
            if (value := getattr(self, name)) < 1:
                raise ValueError(f"{name} is {value}, but must be at least 1")
