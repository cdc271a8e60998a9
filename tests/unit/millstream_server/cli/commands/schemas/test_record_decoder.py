"""A command's schema lookups take bounded time, whatever the registry and the records are."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from millstream import (
    PermissionDeniedError,
    TimedOutError,
    UnknownResourceError,
)
from millstream.record.schema_ids import prefix
from millstream_server.cli.admin import record_decoder
from millstream_server.cli.records.record_columns import RecordColumns

VALUES = [prefix(number) + b"\xff\xfe\x01\x02" for number in range(1, 101)]
BATCH = RecordColumns("t", 0, 0, range(100), [0] * 100, None, VALUES, None)


class FailingRegistry:
    def __init__(self, error):
        self.lookups, self.warnings, self._error = [], [], error
        admin = nullcontext(SimpleNamespace(describe_schema=self._describe))
        self._decoder = record_decoder.RecordDecoder(lambda: admin, self.warnings.append)

    def _describe(self, schema_id, **_):
        self.lookups.append(schema_id)
        raise self._error

    def problems(self):
        return [each.problem for each in self._decoder.batch(BATCH)[1]]


def test_one_failure_of_the_registry_pauses_all_lookups(monkeypatch):
    monkeypatch.setattr(record_decoder, "monotonic", lambda: 1000.0)
    registry = FailingRegistry(TimedOutError("why"))
    assert registry.problems() == ["the schema could not be looked up: why"] * 100
    registry.problems()
    assert registry.lookups == [1]
    monkeypatch.setattr(record_decoder, "monotonic", lambda: 2000.0)
    registry.problems()
    assert (registry.lookups, len(registry.warnings)) == ([1, 1], 1)


@pytest.mark.parametrize("error", [UnknownResourceError, PermissionDeniedError])
def test_a_batch_of_unknown_ids_causes_few_lookups_and_the_next_batch_continues(error):
    registry = FailingRegistry(error("why"))
    assert "too many records" in registry.problems()[-1]
    assert registry.lookups == list(range(1, 11))
    registry.problems()
    assert registry.lookups == list(range(1, 21))
