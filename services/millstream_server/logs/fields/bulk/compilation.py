"""Compiles the patterns of the log formats before the first lines need them. No I/O."""

from collections.abc import Iterator

from millstream_server.logs.fields.bulk.layers.relaxed_patterns import relaxed
from millstream_server.logs.fields.parsing.layers import compiled_formats


def compilation_steps() -> Iterator[None]:
    """Fill the caches of the patterns, and yield after each format."""
    for compiled in compiled_formats(only_wrappers=False):
        relaxed(compiled.pattern)
        yield
