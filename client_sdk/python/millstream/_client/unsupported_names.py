"""Method names of other Kafka clients. Using one raises an error that names the replacement."""

from typing import Any, NoReturn

_CONFLUENT = "millstream.compat.confluent also supports this method"


class UnsupportedName:
    """A descriptor that raises AttributeError with a hint.

    Defining ``__getattr__`` instead would slow down access to all other attributes.
    """

    def __init__(self, hint: str) -> None:
        self._hint = hint
        self._name = ""

    def __set_name__(self, owner: type, name: str) -> None:
        """Remember the attribute's name for the error message."""
        self._name = name

    def __get__(self, instance: Any, owner: type | None = None) -> NoReturn:
        """Raise AttributeError."""
        of = "" if owner is None else f"{owner.__name__!r} "
        raise AttributeError(f"{of}has no {self._name}: {self._hint}")


class UnsupportedProducerNames:
    """Methods that the producers of other Kafka clients have."""

    list_topics = UnsupportedName(f"call Admin.list_topics(); {_CONFLUENT}")
    send_offsets_to_transaction = UnsupportedName(
        f"call send_offsets(consumer, offsets); {_CONFLUENT}"
    )


class UnsupportedConsumerNames:
    """Methods that the consumers of other Kafka clients have."""

    commit_async = UnsupportedName("call commit(asynchronous=True)")
    consumer_group_metadata = UnsupportedName(
        f"pass the consumer to Producer.send_offsets(); {_CONFLUENT}"
    )
    get_watermark_offsets = UnsupportedName(
        f"call beginning_offsets() and end_offsets(); {_CONFLUENT}"
    )
    incremental_assign = UnsupportedName("call assign() with all partitions")
    incremental_unassign = UnsupportedName("call assign() with all partitions")
    list_topics = UnsupportedName(f"call Admin.list_topics(); {_CONFLUENT}")
    memberid = UnsupportedName("call Admin.describe_groups() to list the members")
    partitions_for_topic = UnsupportedName("call Admin.describe_topics()")
    store_offsets = UnsupportedName(f"pass the processed offsets to commit(); {_CONFLUENT}")
    topics = UnsupportedName("call Admin.list_topics()")


class UnsupportedRecordNames:
    """Methods that the records of other Kafka clients have."""

    __slots__ = ()

    error = UnsupportedName(f"poll raises errors; {_CONFLUENT}")
