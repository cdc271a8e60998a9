"""A plain implementation of LogQL's semantics. It shares only the syntax tree with the server."""

import ipaddress
import itertools
import json
import math
import operator
import re
import statistics
from collections import defaultdict
from typing import NamedTuple

from millstream_server.search.logql.syntax import tree
from tests.logql.reference_templates import TemplateError, rendered

ERROR = "__error__"
_COMPARISONS = {
    "==": operator.eq,
    "!=": operator.ne,
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
}
_ARITHMETIC = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": lambda left, right: left / right if right else math.nan,
    "%": lambda left, right: math.fmod(left, right) if right else math.nan,
    "^": operator.pow,
}
_FUNCTIONS = {
    "sum": sum,
    "bytes": sum,
    "count": len,
    "min": min,
    "max": max,
    "avg": statistics.fmean,
    "stddev": statistics.pstdev,
    "stdvar": statistics.pvariance,
    "first": operator.itemgetter(0),
    "last": operator.itemgetter(-1),
}
_FACTORS = {
    "number": {"": 1},
    "duration": {"ms": 0.001, "s": 1, "m": 60},
    "bytes": {"": 1, "B": 1, "KB": 1000, "KiB": 1024},
}


class Line(NamedTuple):
    """A line as Loki's API should show it."""

    time_ns: int
    text: str
    stream: dict
    metadata: dict
    #: The labels that the line would not have in Loki, and that a capture therefore replaces.
    replaceable: frozenset = frozenset({"topic", "host"})


class PipelineError(Exception):
    """A sample has the label ``__error__``."""


def select(lines, query):
    """Return the time, text and labels of the lines that a log query selects, oldest first."""
    found = []
    for line in sorted(lines, key=lambda line: line.time_ns):
        labels = line.stream | line.metadata
        stored = set(labels)
        is_kept = all(_holds(matcher, line.stream) for matcher in query.matchers)
        for stage in query.stages:
            if is_kept and isinstance(stage, tree.LineFormat | tree.Decolorize):
                line = line._replace(text=_new_text(stage, line, labels))
            elif is_kept:
                is_kept = _passes(stage, line, labels, stored)
        if is_kept:
            found.append((line.time_ns, line.text, labels))
    return found


def evaluate(lines, query, time_ns):
    """Return a metric query's value at one time: a number, or a number for each set of labels."""
    match query:
        case tree.Number(value):
            return value
        case tree.Vector(value):
            return {(): value}
        case tree.RangeAggregation():
            return _over_range(lines, query, time_ns - query.offset_ns)
        case tree.VectorAggregation(_, operand, tree.Grouping(names, False)) if ERROR in names:
            series = _over_range(lines, operand, time_ns - operand.offset_ns, groups_errors=True)
            return _across_series(query, series)
        case tree.VectorAggregation():
            return _across_series(query, evaluate(lines, query.operand, time_ns))
        case tree.LabelReplace():
            series = evaluate(lines, query.operand, time_ns)
            return {_relabeled(query, dict(labels)): value for labels, value in series.items()}
    return _combine(query, *(evaluate(lines, side, time_ns) for side in (query.left, query.right)))


def _passes(stage, line, labels, stored):
    """Run a stage. ``stored`` names the labels that no stage has removed or replaced."""
    stored.intersection_update(labels)
    match stage:
        case tree.LineFilter(kind, values, addresses):
            patterns = values if "~" in kind else map(re.escape, values)
            if ">" in kind:
                patterns = [f"^{pattern.replace('<_>', '.+')}$" for pattern in patterns]
            found = [re.search(pattern, line.text) for pattern in patterns]
            found += [_has_address(line.text, each) for each in addresses]
            return any(found) != ("!" in kind)
        case tree.Regexp() | tree.Pattern():
            for name, value in _captures(stage, line.text).items():
                if value and name in stored & line.replaceable:
                    stored.remove(name)
                    labels[name] = value
                elif value:
                    labels.setdefault(name + "_extracted" * (name in stored), value)
        case tree.Json() | tree.Logfmt():
            extract = _json_labels if isinstance(stage, tree.Json) else _logfmt_labels
            for name, value in extract(line.text, stage.extractions).items():
                labels.setdefault(name + "_extracted" * (name in stored), value)
        case tree.LabelFormat(assignments):
            before = dict(labels)
            for name, source in assignments:
                if isinstance(source, str):
                    value = labels.pop(source, None)
                else:
                    value = _output(source, line, before, labels)
                if value is not None:
                    stored.discard(name)
                    labels[name] = value
                    if not value:
                        del labels[name]
        case tree.Drop(items) | tree.Keep(items):
            listed = {item for item in items if isinstance(item, str)}
            listed |= {item.name for item in set(items) - listed if _holds(item, labels)}
            for name in listed if isinstance(stage, tree.Drop) else set(labels) - listed - {ERROR}:
                labels.pop(name, None)
        case _:
            return _holds(stage, labels)
    return True


def _new_text(stage, line, labels):
    if isinstance(stage, tree.Decolorize):
        return re.sub(r"\x1b\[[\d;]*m", "", line.text)
    text = _output(stage.template, line, labels, labels)
    return line.text if text is None else text


def _output(template, line, inputs, labels):
    try:
        return rendered(template.text, inputs, line)
    except TemplateError:
        labels.setdefault(ERROR, "TemplateFormatErr")
        return None


def _captures(stage, text):
    if isinstance(stage, tree.Regexp):
        found = re.search(stage.expression, text, re.ASCII)
        return found.groupdict() if found else {}
    prefix, *parts = re.split(r"<(\w+)>", stage.expression)
    if not text.startswith(prefix):
        return {}
    rest = text.removeprefix(prefix)
    captures = {}
    for name, literal in zip(parts[::2], parts[1::2], strict=True):
        captures[name], _, rest = rest.partition(literal) if literal else (rest, "", "")
    return captures | {"_": ""}


def _has_address(text, addresses):
    if "-" in addresses:
        networks = ipaddress.summarize_address_range(
            *map(ipaddress.ip_address, addresses.split("-"))
        )
    else:
        networks = [ipaddress.ip_network(addresses, strict=False)]
    found = map(ipaddress.ip_address, re.findall(r"\d+\.\d+\.\d+\.\d+|\w*::\w+|\w+:\w+::\w+", text))
    return any(address in network for address, network in itertools.product(found, networks))


def _holds(condition, labels):
    if isinstance(condition, tree.Junction):
        results = (_holds(part, labels) for part in condition.filters)
        return any(results) if condition.operator == "or" else all(results)
    text = labels.get(condition.name, "")
    if isinstance(condition, tree.Matcher):
        pattern = condition.value if "~" in condition.operator else re.escape(condition.value)
        return bool(re.fullmatch(pattern, text)) != ("!" in condition.operator)
    if not text:
        return False
    if isinstance(condition, tree.AddressMatcher):
        return _has_address(text, condition.addresses) == (condition.operator == "=")
    if (number := _number(text, condition.unit)) is None:
        labels.setdefault(ERROR, "LabelFilterErr")
        return True
    return _COMPARISONS[condition.operator](number, condition.value)


def _number(text, unit):
    found = re.fullmatch(r"(-?[\d.]+)(\w*)", text)
    if found and found[2] in _FACTORS[unit]:
        return float(found[1]) * _FACTORS[unit][found[2]]
    return None


def _json_labels(text, extractions):
    try:
        document = json.loads(text)
    except ValueError:
        document = None
    if not isinstance(document, dict):
        return {ERROR: "JSONParserErr"}
    leaves = dict(_leaves(document, ()))
    if extractions:
        return {name: leaves[path] for name, path in extractions if path in leaves}
    return {"_".join(path): value for path, value in leaves.items() if int not in map(type, path)}


def _leaves(value, path):
    if isinstance(value, dict | list):
        for key, member in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(member, (*path, key))
    elif value not in (None, ""):
        yield path, value if isinstance(value, str) else json.dumps(value)


def _logfmt_labels(text, extractions):
    pairs = {
        key: json.loads(value) if value.startswith('"') else value
        for key, value in re.findall(r'([\w.]+)=("(?:\\.|[^"])*"|\S+)', text)
    }
    if extractions:
        return {name: pairs[key] for name, key in extractions if key in pairs}
    return {key.replace(".", "_"): value for key, value in pairs.items()}


def _over_range(lines, query, end_ns, groups_errors=False):
    window = [line for line in lines if end_ns - query.range_ns < line.time_ns <= end_ns]
    series = defaultdict(list)
    filters = query.query.stages + (query.unwrap.filters if query.unwrap else ())
    # Generated queries select errors only with their last filter.
    asks_for_errors = groups_errors or (filters and getattr(filters[-1], "name", "") == ERROR)
    for _, text, labels in select(window, query.query):
        value = len(text.encode()) if query.function.startswith("bytes") else 1
        if unwrap := query.unwrap:
            if unwrap.name not in labels:
                continue
            if (value := _number(labels[unwrap.name], unwrap.unit)) is None:
                labels[ERROR] = "SampleExtractionErr"
            if not all(_holds(condition, labels) for condition in unwrap.filters):
                continue
            if not query.grouping or query.grouping.without:
                del labels[unwrap.name]
        if value is None or (ERROR in labels and not asks_for_errors):
            raise PipelineError
        series[_group(labels.items(), query.grouping)].append(value)
    return {labels: _over_values(query, values) for labels, values in series.items()}


def _over_values(query, values):
    if query.function.endswith("rate"):
        return sum(values) / (query.range_ns / 1e9)
    if query.function == "quantile_over_time":
        rank = query.parameter * (len(values) - 1)
        lower, upper = sorted(values)[math.floor(rank)], sorted(values)[math.ceil(rank)]
        return lower + (upper - lower) * (rank % 1)
    return _FUNCTIONS[query.function.removesuffix("_over_time")](values)


def _group(pairs, grouping):
    kept = (one for one in pairs if not grouping or (one[0] in grouping.names) != grouping.without)
    return tuple(sorted(kept))


def _relabeled(query, labels):
    if found := re.fullmatch(query.regex, labels.get(query.source, "")):
        labels[query.label] = found.expand(re.sub(r"\$\{?(\w+)\}?", r"\\g<\1>", query.replacement))
    return tuple(sorted(pair for pair in labels.items() if pair[1]))


def _across_series(query, series):
    groups = defaultdict(list)
    for labels in sorted(series, key=series.get, reverse=query.function in ("topk", "sort_desc")):
        groups[_group(labels, query.grouping) if query.grouping else ()].append(labels)
    if function := _FUNCTIONS.get(query.function):
        return {key: function([series[one] for one in group]) for key, group in groups.items()}
    return {one: series[one] for group in groups.values() for one in group[: query.parameter]}


def _combine(query, left, right):
    if query.operator == "or":
        return left | _matching(query, right, left, wanted=False)
    if query.operator in ("and", "unless"):
        return _matching(query, left, right, wanted=query.operator == "and")
    function = (_ARITHMETIC | _COMPARISONS)[query.operator]
    series = left if isinstance(left, dict) else right
    if not isinstance(series, dict):
        return float(function(left, right))
    result = {}
    for labels, value in series.items():
        pair = [side.get(labels) if isinstance(side, dict) else side for side in (left, right)]
        if None in pair:
            continue
        if query.operator in _ARITHMETIC or query.returns_bool:
            result[labels] = float(function(*pair))
        elif function(*pair):
            result[labels] = value
    return result


def _matching(query, series, others, wanted):
    keys = {_group(labels, query.matching) for labels in others}
    return {one: series[one] for one in series if (_group(one, query.matching) in keys) == wanted}
