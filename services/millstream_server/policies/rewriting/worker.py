"""The process that applies policies for its broker."""

import traceback
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from msgspec import msgpack

from millstream_server.policies.rewriting.appends import InvalidBatchError, rewrite_appends
from millstream_server.policies.rewriting.messages import (
    RewriteResult,
    TopicRules,
    decode_requests,
)
from millstream_server.runtime.system.worker_process import serve


def run_task(task: bytes) -> bytes:
    """Return a result for each request. The requests of one topic share the work."""
    requests = decode_requests(task)
    indexes_by_rules = defaultdict(list)
    for index, request in enumerate(requests):
        indexes_by_rules[request.rules].append(index)
    results: dict[int, RewriteResult] = {}
    for rules, indexes in indexes_by_rules.items():
        appends = [requests[index].batches for index in indexes]
        results.update(zip(indexes, _results(rules, appends), strict=True))
    return msgpack.encode([results[index] for index in range(len(requests))])


def _results(rules: TopicRules, appends: Sequence[Sequence[bytes]]) -> list[RewriteResult]:
    """An append that fails must not make the others fail, and no error may quote a record."""
    try:
        return rewrite_appends(rules, appends)
    except Exception as error:  # noqa: BLE001 - a traceback could have a secret
        if len(appends) == 1:
            return [_failure(error)]
    return [result for batches in appends for result in _results(rules, [batches])]


def _failure(error: Exception) -> RewriteResult:
    if isinstance(error, InvalidBatchError):
        return RewriteResult(problem=str(error), is_invalid=True)
    frame = traceback.extract_tb(error.__traceback__)[-1]
    place = f"{Path(frame.filename).name}:{frame.lineno}"
    return RewriteResult(problem=f"{type(error).__name__} at {place}")


def main() -> None:
    """Run tasks until the broker closes the socket."""
    serve(run_task)


if __name__ == "__main__":
    main()
