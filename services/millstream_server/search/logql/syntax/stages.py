"""Parses stream selectors and the stages of a pipeline."""

import re
from typing import Literal, cast, get_args

from millstream_server.search.logql.regexes import CapturingRegex, capturing_regex_for, regex_for
from millstream_server.search.logql.strings import unquote
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.addresses import parse_address_range
from millstream_server.search.logql.syntax.line_patterns import LinePattern, parse_pattern
from millstream_server.search.logql.syntax.tokens import Tokens
from millstream_server.search.logql.templates.parser import parse_template
from millstream_server.search.logql.units import Unit, convert

_MATCH_OPERATORS = get_args(tree.MatchOperator)
_LINE_OPERATORS = get_args(tree.LineOperator)
_LABEL_OPERATORS = tuple(dict.fromkeys(_MATCH_OPERATORS + get_args(tree.ComparisonOperator)))
_CONVERSIONS: dict[str, Unit] = {
    "duration": "duration",
    "duration_seconds": "duration",
    "bytes": "bytes",
}
_UNSUPPORTED_STAGES = {"distinct": "count lines with `sum by (label) (count_over_time(...))`"}
_LABEL_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PATH_STEP = re.compile(
    r"""\. (?P<key> [\w@-]+ )
    | \[ \s* (?: (?P<index> [0-9]{1,9} ) | (?P<quoted> "(?:[^"\\]|\\.)*+" ) ) \s* \]""",
    re.VERBOSE,
)
_PATH_STEPS_MAX = 32


def read_selector(tokens: Tokens, may_match_all: bool) -> tuple[tree.Matcher, ...]:
    """Consume a stream selector."""
    start = tokens.peek()
    if not tokens.accept("{"):
        raise tokens.unexpected('a stream selector such as {service_name="api"}')
    matchers = () if tokens.peek().text == "}" else tokens.separated(lambda: _matcher(tokens))
    if not tokens.accept("}"):
        raise tokens.unexpected("`,` or `}`")
    if not may_match_all and all(map(_matches_empty, matchers)):
        raise tokens.error(
            "a selector needs at least one matcher that does not match the empty value, "
            'such as {service_name=~".+"}',
            start,
        )
    return matchers


def read_stages(tokens: Tokens) -> tuple[tree.Stage, ...]:
    """Consume a pipeline up to its end or to ``| unwrap``."""
    stages: list[tree.Stage] = []
    while True:
        if tokens.peek().text in _LINE_OPERATORS:
            stages.append(_line_filter(tokens))
        elif not is_at_unwrap(tokens) and tokens.accept("|"):
            stages.append(_stage(tokens))
        else:
            return tuple(stages)


def is_at_unwrap(tokens: Tokens) -> bool:
    """Return whether ``| unwrap`` is next, and not a filter on a label with that name."""
    pipe, keyword, following = (tokens.peek(distance).word for distance in range(3))
    return pipe == "|" and keyword == "unwrap" and following not in _LABEL_OPERATORS


def read_unwrap(tokens: Tokens) -> tree.Unwrap | None:
    """Consume ``| unwrap`` and its label filters, if it is next."""
    if not is_at_unwrap(tokens):
        return None
    tokens.expect("|")
    tokens.expect("unwrap")
    unit: Unit = "number"
    if tokens.peek(1).text == "(":
        unit = _CONVERSIONS[tokens.expect(*_CONVERSIONS)]
        with tokens.parentheses():
            name = tokens.name()
    else:
        name = tokens.name()
    start = tokens.peek()
    stages = read_stages(tokens)
    filters = tuple(stage for stage in stages if isinstance(stage, tree.LabelFilter))
    if len(filters) < len(stages):
        raise tokens.error("only label filters can follow `unwrap`; move the other stages", start)
    return tree.Unwrap(name, unit, filters)


def check_label_names(tokens: Tokens, names: list[str]) -> None:
    """Validate the labels that the last token sets."""
    seen = set()
    for name in names:
        if not _LABEL_NAME.fullmatch(name):
            raise tokens.error(f"{name[:40]!r} is not a label's name; use letters, digits and `_`")
        if name in seen:
            raise tokens.error(f"the label `{name}` is captured twice; rename one capture")
        seen.add(name)


def check_capturing_regex(tokens: Tokens, text: str) -> CapturingRegex:
    """Validate and return a regular expression in the last token, whose groups are used."""
    tokens.count_regex(text)
    try:
        regex = capturing_regex_for(text)
    except ValueError as error:  # The groups need additional memory.
        raise tokens.error(f"invalid regular expression (RE2 syntax): {error}") from None
    tokens.count_groups(regex.group_count)
    return regex


def _matches_empty(matcher: tree.Matcher) -> bool:
    if "~" in matcher.operator:
        matches = regex_for(matcher.value).first_match("") is not None
    else:
        matches = not matcher.value
    return matches != matcher.operator.startswith("!")


def _matcher(tokens: Tokens) -> tree.Matcher:
    name = tokens.name()
    operator = cast(tree.MatchOperator, tokens.expect(*_MATCH_OPERATORS))
    return tree.Matcher(name, operator, _operand(tokens, operator))


def _line_filter(tokens: Tokens) -> tree.LineFilter:
    operator = cast(tree.LineOperator, tokens.expect(*_LINE_OPERATORS))
    values: list[str] = []
    addresses: list[str] = []
    while not (values or addresses) or tokens.accept("or"):
        if operator in ("|=", "!=") and tokens.peek().word == "ip":
            addresses.append(_addresses(tokens))
        else:
            values.append(_operand(tokens, operator))
    following = tokens.peek(1)
    if tokens.peek().word == "and" and (
        following.kind == "string" or following.text in _LINE_OPERATORS
    ):
        problem = f'line filters need no `and`; write {operator} "a" {operator} "b"'
        raise tokens.error(problem, tokens.peek())
    return tree.LineFilter(operator, tuple(values), tuple(addresses))


def _operand(tokens: Tokens, operator: str) -> str:
    if tokens.peek().word == "ip":
        problem = "`ip()` needs a line filter with `|=` or `!=`, or a label filter with `=` or `!=`"
        raise tokens.error(problem, tokens.peek())
    value = tokens.string()
    if "~" in operator:
        tokens.count_regex(value)
    elif ">" in operator and (names := _line_pattern(tokens, value).names):
        raise tokens.error(f"`{operator}` extracts no labels; write <_> instead of <{names[0]}>")
    return value


def _addresses(tokens: Tokens) -> str:
    tokens.expect("ip")
    with tokens.parentheses():
        text = tokens.string()
        try:
            parse_address_range(text)
        except ValueError:
            raise tokens.error(
                "`ip()` needs an address, a range such as 10.0.0.1-10.0.0.9, "
                "or a network such as 10.0.0.0/8"
            ) from None
    return text


def _line_pattern(tokens: Tokens, text: str) -> LinePattern:
    try:
        return parse_pattern(text)
    except ValueError as error:
        raise tokens.error(f"invalid pattern: {error}") from None


def _pattern(tokens: Tokens) -> tree.Pattern:
    text = tokens.string()
    names = _line_pattern(tokens, text).names
    if not names:
        raise tokens.error("`pattern` needs a named capture such as <status>")
    check_label_names(tokens, names)
    return tree.Pattern(text)


def _regexp(tokens: Tokens) -> tree.Regexp:
    text = tokens.string()
    names = list(check_capturing_regex(tokens, text).numbers)
    if not names:
        raise tokens.error("`regexp` needs a named group such as (?P<status>[0-9]+)")
    check_label_names(tokens, names)
    return tree.Regexp(text)


def _template(tokens: Tokens) -> tree.Template:
    text = tokens.string()
    try:
        template = parse_template(text)
    except ValueError as error:
        raise tokens.error(f"invalid template: {error}") from None
    for regex in template.regexes:
        check_capturing_regex(tokens, regex)
    return tree.Template(text)


def _stage(tokens: Tokens) -> tree.Stage:
    word = tokens.peek().word
    following = tokens.peek(1).text
    # A label may be named like a stage, but `| json != "a"` is a parser and a line filter.
    is_complete = word in tree.BARE_STAGES and following in ("!=", "!~")
    if word == "(" or (following in _LABEL_OPERATORS and not is_complete):
        return _label_filter(tokens)
    tokens.reject(_UNSUPPORTED_STAGES)
    if tokens.accept("json"):
        has_names = tokens.peek().kind == "name"
        return tree.Json(tokens.separated(lambda: _json_extraction(tokens)) if has_names else ())
    if tokens.accept("logfmt"):
        return _logfmt(tokens)
    if tokens.accept("unpack"):
        return tree.Unpack()
    if tokens.accept("regexp"):
        return _regexp(tokens)
    if tokens.accept("pattern"):
        return _pattern(tokens)
    if tokens.accept("decolorize"):
        return tree.Decolorize()
    if tokens.accept("line_format"):
        return tree.LineFormat(_template(tokens))
    if tokens.accept("label_format"):
        return _label_format(tokens)
    if tokens.accept("drop", "keep"):
        labels = tokens.separated(lambda: _name_or_matcher(tokens))
        return tree.Drop(labels) if word == "drop" else tree.Keep(labels)
    if following == ".":
        tokens.name()  # The error then explains the dot.
    raise tokens.unexpected(
        "a label filter, json, logfmt, unpack, regexp, pattern, decolorize, line_format, "
        "label_format, drop or keep"
    )


def _name_or_matcher(tokens: Tokens) -> str | tree.Matcher:
    return _matcher(tokens) if tokens.peek(1).text in _MATCH_OPERATORS else tokens.name()


def _extraction(tokens: Tokens) -> tuple[str, str]:
    name = tokens.name()
    return name, tokens.string() if tokens.accept("=") else name


def _json_extraction(tokens: Tokens) -> tuple[str, tuple[str | int, ...]]:
    name, path = _extraction(tokens)
    try:
        return name, _json_path(path.strip())
    except ValueError as error:
        raise tokens.error(f"invalid JSON path: {error}") from None


def _json_path(text: str) -> tuple[str | int, ...]:
    rest = text if text.startswith("[") else f".{text}"
    steps: list[str | int] = []
    while rest:
        step = _PATH_STEP.match(rest)
        if not step or len(steps) == _PATH_STEPS_MAX:
            raise ValueError(f'write up to {_PATH_STEPS_MAX} keys and indexes, as in a.b[0]["c d"]')
        key, index, quoted = step.groups()
        steps.append(key or (int(index) if index else unquote(quoted)))
        rest = rest[step.end() :]
    return tuple(steps)


def _logfmt(tokens: Tokens) -> tree.Logfmt:
    flags = set()
    while tokens.peek().kind == "flag":
        flags.add(tokens.expect("--strict", "--keep-empty"))
    has_names = tokens.peek().kind == "name"
    extractions = tokens.separated(lambda: _extraction(tokens)) if has_names else ()
    return tree.Logfmt(extractions, "--strict" in flags, "--keep-empty" in flags)


def _label_format(tokens: Tokens) -> tree.LabelFormat:
    assignments: dict[str, str | tree.Template] = {}
    while not assignments or tokens.accept(","):
        name = tokens.name()
        if name in assignments:
            raise tokens.error(f"`label_format` sets `{name}` twice; use two stages")
        tokens.expect("=")
        assignments[name] = _template(tokens) if tokens.peek().kind == "string" else tokens.name()
    return tree.LabelFormat(tuple(assignments.items()))


def _label_filter(tokens: Tokens) -> tree.LabelFilter:
    """Consume predicates. As in Grafana's grammar, ``and`` binds more tightly than ``or``."""
    return _joined(tokens, "or", tokens.separated(lambda: _conjunction(tokens), "or"))


def _conjunction(tokens: Tokens) -> tree.LabelFilter:
    filters = [_predicate(tokens)]
    while tokens.peek().word != "or" and (
        tokens.accept("and", ",") or tokens.peek().kind == "name" or tokens.peek().text == "("
    ):
        filters.append(_predicate(tokens))
    return _joined(tokens, "and", tuple(filters))


def _joined(
    tokens: Tokens, operator: Literal["and", "or"], filters: tuple[tree.LabelFilter, ...]
) -> tree.LabelFilter:
    if len(filters) == 1:
        return filters[0]
    tokens.count_operator()
    return tree.Junction(operator, filters)


def _predicate(tokens: Tokens) -> tree.LabelFilter:
    if tokens.peek().text == "(":
        with tokens.parentheses():
            return _label_filter(tokens)
    is_numeric = tokens.peek(2).kind == "number" or tokens.peek(2).text in ("-", "+")
    operator = tokens.peek(1).text
    if operator in ("=", "!=") and tokens.peek(2).word == "ip":
        name = tokens.name()
        equality = cast(Literal["=", "!="], tokens.expect(operator))
        return tree.AddressMatcher(name, equality, _addresses(tokens))
    if "~" in operator or (operator in _MATCH_OPERATORS and not is_numeric):
        return _matcher(tokens)
    name = tokens.name()
    tokens.expect(*_LABEL_OPERATORS)
    comparison = cast(tree.ComparisonOperator, "==" if operator == "=" else operator)
    text = tokens.signed(f"a number, duration or size after `{operator}` (compare text with `=`)")
    for unit in get_args(Unit):
        value = convert(text, unit)
        if value is not None:
            return tree.Comparison(name, comparison, value, unit)
    raise tokens.error(f"`{text}` is not a number, a duration such as 250ms or a size such as 20KB")
