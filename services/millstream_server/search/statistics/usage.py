"""Reports the values that statistics could not use."""

import re
from collections.abc import Collection, Iterator, Sequence

from millstream_protocol.v1.partition_search_service_pb2 import ValueUsage
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.statistics.field_values import FieldValues
from millstream_server.search.statistics.partial import StatisticsPlan
from millstream_server.search.terms.values import quoted_name

_TIME = re.compile(r"""\A['"]\d{4}-\d\d-\d\d""")


def total_usage(parts: Sequence[ValueUsage | FieldValues]) -> ValueUsage:
    """Add up the usage of one input's values."""
    return ValueUsage(
        used=sum(part.used for part in parts),
        skipped=sum(part.skipped for part in parts),
        example=max((part.example for part in parts), default=""),
    )


def usage_warnings(
    plan: StatisticsPlan, usages: Sequence[ValueUsage], explained: Collection[str]
) -> Iterator[str]:
    """Yield the warnings for a count with hits. The ``explained`` fields are known to be absent."""
    for source, usage in zip(plan.inputs, usages, strict=True):
        name = as_code(quoted_name(source.name))
        if usage.skipped:
            reason = f"Only numbers count, and {usage.example} is not a number."
            if _TIME.search(usage.example):
                reason += " For times, use `millstream sql`."
            if source.is_distinct:
                reason = "Objects cannot be compared, so name a field within them."
            total = usage.used + usage.skipped
            yield f"Statistics skipped {usage.skipped:,} of {total:,} values of {name}. {reason}"
        elif not usage.used and source.name not in explained:
            yield f"No counted line has a value in the field {name}."
