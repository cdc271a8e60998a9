"""A conversion worker: the process that converts pieces of large exports to lines."""

from collections.abc import Awaitable, Callable

from msgspec import msgpack

from millstream_server.logs.ingestion.otlp.conversion import (
    CONVERSIONS,
    ConvertedRecords,
    ScopeRecords,
)
from millstream_server.logs.ingestion.otlp.values import Double
from millstream_server.runtime.system.worker_process import serve

# The only extension type is ``Double``.
_encode_task = msgpack.Encoder(enc_hook=lambda number: msgpack.Ext(0, repr(number).encode())).encode
_TASKS = msgpack.Decoder(
    tuple[str, list[ScopeRecords], bool], ext_hook=lambda _, text: Double(text)
)
_RESULTS = msgpack.Decoder(ConvertedRecords)


async def convert_in_worker(
    submit: Callable[[bytes], Awaitable[bytes]],
    signal: str,
    scopes: list[ScopeRecords],
    are_json: bool,
) -> ConvertedRecords:
    """Run the conversion of a signal in the worker to which ``submit`` passes the task."""
    return _RESULTS.decode(await submit(_encode_task((signal, scopes, are_json))))


def run_task(task: bytes) -> bytes:
    """Return the worker's result for a task of ``convert_in_worker``."""
    signal, scopes, are_json = _TASKS.decode(task)
    return msgpack.encode(CONVERSIONS[signal](scopes, are_json))


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(run_task)


if __name__ == "__main__":
    main()
