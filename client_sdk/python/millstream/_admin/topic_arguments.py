"""Rejects a typed ``Topic`` where an admin method takes a topic's name."""

from collections.abc import Callable, Mapping
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any

from millstream._errors import InvalidRequestError
from millstream._typed.topic import Topic


def rejecting_typed_topics[T](cls: type[T]) -> type[T]:
    """Check the arguments of all public coroutine methods, including the inherited ones.

    Protobuf's own error would name neither the argument nor its type.
    """
    for owner in cls.__mro__:
        for name, method in list(vars(owner).items()):
            if iscoroutinefunction(method) and not name.startswith("_"):
                setattr(owner, name, _checked(method))
    return cls


def _checked(method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    async def call(*arguments: Any, **options: Any) -> Any:
        # The deepest place of a name is a TopicPartition in a list or among a mapping's keys.
        if (topic := _topic_in((*arguments, *options.values()), depth=3)) is not None:
            raise InvalidRequestError(
                f"{method.__name__} needs a topic's name, not {topic}; pass topic.name"
            )
        return await method(*arguments, **options)

    return call


def _topic_in(value: object, depth: int) -> Topic[Any] | None:
    if isinstance(value, Topic):
        return value
    if depth and isinstance(value, list | tuple | set | frozenset | Mapping):
        return next(filter(None, (_topic_in(item, depth - 1) for item in value)), None)
    return None
