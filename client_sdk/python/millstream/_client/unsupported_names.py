"""Names that other Kafka clients have: using one tells which name does it here."""

from typing import Any, NoReturn

_CONFLUENT = "millstream.compat.confluent has it"
_TRANSACTIONS = "there are no transactions yet"


class UnsupportedName:
    """A name that a class does not have. An attribute of the class and not ``__getattr__``, which
    would slow down every access to other attributes."""

    def __init__(self, hint: str) -> None:
        self._hint = hint
        self._name = ""

    def __set_name__(self, owner: type, name: str) -> None:
        """See ``object.__set_name__``."""
        self._name = name

    def __get__(self, instance: Any, owner: type | None = None) -> NoReturn:
        """Raise AttributeError."""
        of = "" if owner is None else f"{owner.__name__!r} "
        raise AttributeError(f"{of}has no {self._name}: {self._hint}")


class UnsupportedProducerNames:
    """What programs for other clients look for in a producer."""

    abort_transaction = UnsupportedName(_TRANSACTIONS)
    begin_transaction = UnsupportedName(_TRANSACTIONS)
    commit_transaction = UnsupportedName(_TRANSACTIONS)
    init_transactions = UnsupportedName(_TRANSACTIONS)
    list_topics = UnsupportedName(f"call Admin.list_topics(); {_CONFLUENT}")


class UnsupportedConsumerNames:
    """What programs for other clients look for in a consumer."""

    commit_async = UnsupportedName("call commit(asynchronous=True)")
    get_watermark_offsets = UnsupportedName(
        f"call beginning_offsets() and end_offsets(); {_CONFLUENT}"
    )
    incremental_assign = UnsupportedName("call assign() with all partitions")
    incremental_unassign = UnsupportedName("call assign() with all partitions")
    list_topics = UnsupportedName(f"call Admin.list_topics(); {_CONFLUENT}")
    memberid = UnsupportedName("Admin.describe_groups() names the members")
    partitions_for_topic = UnsupportedName("call Admin.describe_topics()")
    store_offsets = UnsupportedName(f"commit() takes the offsets that are done; {_CONFLUENT}")
    topics = UnsupportedName("call Admin.list_topics()")


class UnsupportedRecordNames:
    """What programs for other clients look for in a record."""

    __slots__ = ()

    error = UnsupportedName(f"poll raises errors; {_CONFLUENT}")
