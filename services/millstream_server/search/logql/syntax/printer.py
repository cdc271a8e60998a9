"""Prints a syntax tree as LogQL that parses to the same tree."""

import json
from fractions import Fraction

from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.units import DURATION_UNITS, SECOND_NS


def format_query(query: tree.Query) -> str:
    """Return the text of a query."""
    match query:
        case tree.LogQuery(matchers, stages):
            return " ".join([f"{{{', '.join(map(_filter, matchers))}}}", *map(_stage, stages)])
        case tree.Number(value):
            return _number(value)
        case tree.Vector(value):
            return f"vector({_number(value)})"
        case tree.BinaryOperation(operator, left, right, returns_bool, matching):
            modifiers = " bool" * returns_bool + _grouping(matching, "on", "ignoring")
            return f"{_operand(left)} {operator}{modifiers} {_operand(right)}"
        case tree.LabelReplace(operand, label, replacement, source, regex):
            strings = ", ".join(map(_quote, (label, replacement, source, regex)))
            return f"label_replace({format_query(operand)}, {strings})"
        case tree.RangeAggregation():
            argument = _range(query)
        case tree.VectorAggregation():
            argument = format_query(query.operand)
    parameter = "" if query.parameter is None else f"{_number(query.parameter)}, "
    return f"{query.function}({parameter}{argument}){_grouping(query.grouping, 'by', 'without')}"


def _operand(query: tree.MetricQuery) -> str:
    text = format_query(query)
    return f"({text})" if isinstance(query, tree.BinaryOperation) else text


def _range(aggregation: tree.RangeAggregation) -> str:
    parts = [format_query(aggregation.query)]
    if unwrap := aggregation.unwrap:
        value = unwrap.name if unwrap.unit == "number" else f"{unwrap.unit}({unwrap.name})"
        parts += [f"| unwrap {value}", *map(_stage, unwrap.filters)]
    parts.append(f"[{_duration(aggregation.range_ns)}]")
    if aggregation.offset_ns:
        parts.append(f"offset {_duration(aggregation.offset_ns)}")
    return " ".join(parts)


def _grouping(grouping: tree.Grouping | None, including: str, excluding: str) -> str:
    if grouping is None:
        return ""
    return f" {excluding if grouping.without else including} ({', '.join(grouping.names)})"


def _stage(stage: tree.Stage) -> str:
    match stage:
        case tree.LineFilter(operator, values, addresses):
            return f"{operator} {' or '.join([*map(_quote, values), *map(_ip, addresses)])}"
        case tree.Json(paths):
            keyword = "json"
            items = [f"{name}={_quote(_path(path))}" for name, path in paths]
        case tree.Logfmt(keys, strict, keep_empty):
            keyword = "logfmt" + " --strict" * strict + " --keep-empty" * keep_empty
            items = [f"{name}={_quote(key)}" for name, key in keys]
        case tree.Unpack() | tree.Decolorize():
            keyword = "unpack" if isinstance(stage, tree.Unpack) else "decolorize"
            items = []
        case tree.Regexp(expression) | tree.Pattern(expression):
            keyword = "regexp" if isinstance(stage, tree.Regexp) else "pattern"
            items = [_quote(expression)]
        case tree.LineFormat(template):
            keyword = "line_format"
            items = [_quote(template.text)]
        case tree.LabelFormat(assignments):
            keyword = "label_format"
            items = [
                f"{name}={source if isinstance(source, str) else _quote(source.text)}"
                for name, source in assignments
            ]
        case tree.Drop(labels) | tree.Keep(labels):
            keyword = "drop" if isinstance(stage, tree.Drop) else "keep"
            items = [label if isinstance(label, str) else _filter(label) for label in labels]
        case tree.Matcher(name) | tree.Comparison(name) | tree.AddressMatcher(name) if (
            name.lower() in tree.BARE_STAGES
        ):
            return f"| ({_filter(stage)})"
        case _:
            return f"| {_filter(stage)}"
    return f"| {keyword} {', '.join(items)}".rstrip()


def _filter(condition: tree.LabelFilter) -> str:
    if isinstance(condition, tree.Junction):
        return f"({f' {condition.operator} '.join(map(_filter, condition.filters))})"
    if isinstance(condition, tree.Matcher):
        value = _quote(condition.value)
    elif isinstance(condition, tree.AddressMatcher):
        value = _ip(condition.addresses)
    elif condition.unit == "duration":
        value = _duration(round(Fraction(condition.value) * SECOND_NS))
    elif condition.unit == "bytes":
        value = f"{int(condition.value)}B"
    else:
        value = _number(condition.value)
    return f"{condition.name}{condition.operator}{value}"


def _path(steps: tuple[str | int, ...]) -> str:
    return "".join(f"[{step if isinstance(step, int) else _quote(step)}]" for step in steps)


def _ip(addresses: str) -> str:
    return f"ip({_quote(addresses)})"


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _number(value: float) -> str:
    return repr(value).removesuffix(".0")


def _duration(nanoseconds: int) -> str:
    units = ("h", "m", "s", "ms", "us", "ns")
    unit = next(unit for unit in units if nanoseconds % DURATION_UNITS[unit] == 0)
    return f"{nanoseconds // DURATION_UNITS[unit]}{unit}"
