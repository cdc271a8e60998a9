"""The background work that a feature hands to the broker."""

from collections.abc import Callable, Coroutine

#: Functions that run until they are cancelled, by the name of their task. The broker starts them in
#: this order, calls them again after an exception, and cancels them when it stops.
Loops = dict[str, Callable[[], Coroutine[None, None, None]]]
