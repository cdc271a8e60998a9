"""``MillstreamInstrumentor``: wraps the clients' methods, and restores them.

``opentelemetry-instrument`` loads this module at the start of every program. A client is therefore
wrapped only once the program imports it, which may be never, or after a fork or gevent's patch.
"""

from collections.abc import Callable, Collection
from functools import wraps
from importlib import import_module
from operator import attrgetter
from types import ModuleType
from typing import Any

from opentelemetry import trace
from opentelemetry.instrumentation.instrumentor import BaseInstrumentor
from wrapt import register_post_import_hook

from millstream import __version__
from millstream.opentelemetry import _spans

# For each module of a client, the module whose ``WRAPPERS`` has its entry.
_WRAPPERS = {
    "millstream._producer.sync_producer": "_producers",
    "millstream._producer.async_producer": "_producers",
    "millstream._producer.process_loops": "_producers",
    "millstream._consumer.sync_consumer": "_consumers",
    "millstream._consumer.async_consumer": "_consumers",
    "millstream._consumer.blocking_runner": "_attempts",
    "millstream._consumer.async_runner": "_attempts",
    "millstream._queue.base": "_queues",
    "millstream._queue.member": "_queues",
    "millstream._queue.workers": "_queues",
    "millstream._queue.thread_workers": "_queues",
    "millstream._queue.task_workers": "_queues",
}

# The replaced functions, by their class or module and their name.
_originals: dict[tuple[object, str], Callable[..., Any]] = {}


class MillstreamInstrumentor(BaseInstrumentor):
    """Creates spans for producers, consumers and queue workers, including those that exist already.

    ``instrument`` takes an optional ``tracer_provider``. The context is written and read by the
    global propagator, which uses the W3C headers by default.
    """

    def instrumentation_dependencies(self) -> Collection[str]:
        """Return no requirements, because the instrumentor is a part of the SDK."""
        return ()

    def _instrument(self, **options: Any) -> None:
        _spans.use_tracer(
            trace.get_tracer("millstream", __version__, options.get("tracer_provider"))
        )
        for name in _WRAPPERS:
            register_post_import_hook(_wrap, name)

    def _uninstrument(self, **options: Any) -> None:
        _spans.use_tracer(None)
        while _originals:
            (owner, name), original = _originals.popitem()
            setattr(owner, name, original)


def _wrap(module: ModuleType) -> None:
    """Wrap the functions of an imported module. A hook cannot be removed, so it may be outdated."""
    if not _spans.is_instrumented():
        return
    wrappers = import_module(f"{__package__}.{_WRAPPERS[module.__name__]}").WRAPPERS
    for path, wrap in wrappers[module.__name__].items():
        class_name, _, name = path.rpartition(".")
        owner = attrgetter(class_name)(module) if class_name else module
        if (owner, name) not in _originals:
            original = _originals[owner, name] = getattr(owner, name)
            setattr(owner, name, wraps(original)(wrap(original)))
