"""Parses and validates LogQL queries. Every unsupported construct is rejected by name.

This is a recursive descent parser. For example, ``sum(rate({app="shop"}[5m])) > 1`` becomes a
``BinaryOperation`` whose left side is a ``VectorAggregation`` of a ``RangeAggregation``.
"""

from typing import cast, get_args

import msgspec

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax import stages, tree
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.syntax.tokens import Token, Tokens
from millstream_server.search.logql.units import parse_duration_ns, parse_number

_COMPARISONS = get_args(tree.ComparisonOperator)
_LEVELS = (("or",), ("and", "unless"), _COMPARISONS, ("+", "-"), ("*", "/", "%"), ("^",))
_PRECEDENCE = {operator: level for level, row in enumerate(_LEVELS) for operator in row}
_WITHOUT_UNWRAP = {"count_over_time", "bytes_over_time", "bytes_rate"}
_OF_LINES = _WITHOUT_UNWRAP | {"rate", "absent_over_time"}
_WITHOUT_GROUPING = _OF_LINES | {"sum_over_time"}
_UNSUPPORTED_FUNCTIONS = {
    "rate_counter": "subtract `first_over_time` from `last_over_time`",
    "approx_topk": "use `topk`",
    "variants": "send each variant as a separate query",
}
_UNSUPPORTED_MATCHING = dict.fromkeys(
    ("group_left", "group_right"), "aggregate both sides by the same labels"
)


def parse(text: str, may_match_all: bool = False) -> tree.Query:
    """Return the tree of a query. Raises LogQLError.

    ``may_match_all`` allows selectors that require no label, such as ``{}``.
    """
    query = _LogQLParser(text, may_match_all).parse()
    Tokens(format_query(query))  # The printed form must be within the limits too.
    return query


def parse_log_query(text: str, may_match_all: bool = False) -> tree.LogQuery:
    """Return the tree of a selector with an optional pipeline. Raises LogQLError."""
    query = parse(text, may_match_all)
    if not isinstance(query, tree.LogQuery):
        raise LogQLError('expected a log query such as {service_name="api"}, found a metric query')
    return query


class _RangeArgument(msgspec.Struct):
    """The argument of a range aggregation, while it is parsed."""

    query: tree.LogQuery
    unwrap: tree.Unwrap | None = None
    range_ns: int = 0
    offset_ns: int = 0


class _LogQLParser:
    def __init__(self, text: str, may_match_all: bool) -> None:
        self._tokens = Tokens(text)
        self._may_match_all = may_match_all

    def parse(self) -> tree.Query:
        query = self._expression()
        self._tokens.take("end", "the end of the query")
        return query

    def _expression(self, precedence: int = 0) -> tree.Query:
        left = self._primary()
        if self._tokens.peek().text == "[":
            raise self._tokens.error(
                "a range belongs inside a function such as count_over_time({...}[5m]), "
                "and subqueries are not supported",
                self._tokens.peek(),
            )
        while _PRECEDENCE.get(self._tokens.peek().word, -1) >= precedence:
            left = self._binary_operation(left)
        return left

    def _binary_operation(self, first: tree.Query) -> tree.BinaryOperation:
        tokens = self._tokens
        start = tokens.peek()
        operator = cast(tree.BinaryOperator, tokens.expect(*_PRECEDENCE))
        tokens.count_operator()
        left = self._metric(first, start)
        returns_bool = bool(tokens.accept("bool"))
        if returns_bool and operator not in _COMPARISONS:
            raise tokens.error("`bool` can only follow a comparison")
        matching = self._grouping("on", "ignoring")
        tokens.reject(_UNSUPPORTED_MATCHING)
        # Only `^` associates to the right.
        right = self._metric(self._expression(_PRECEDENCE[operator] + (operator != "^")), start)
        if tree.is_scalar(left) or tree.is_scalar(right):
            advice = "series on both sides; write a number as vector(0)"
            if operator in get_args(tree.SetOperator):
                raise tokens.error(f"`{operator}` needs {advice}", start)
            if matching:
                raise tokens.error(f"`on` and `ignoring` need {advice}", start)
        return tree.BinaryOperation(operator, left, right, returns_bool, matching)

    def _metric(self, operand: tree.Query, operator: Token) -> tree.MetricQuery:
        if isinstance(operand, tree.LogQuery):
            raise self._tokens.error(
                f"`{operator.word}` cannot be applied to a log query; "
                "count its lines with count_over_time({...}[5m])",
                operator,
            )
        return operand

    def _primary(self) -> tree.Query:
        tokens = self._tokens
        token = tokens.peek()
        if token.text == "(":
            with tokens.parentheses():
                return self._expression()
        if token.kind == "number" or token.text in ("-", "+"):
            return tree.Number(self._number("a number"))
        if tokens.accept("vector"):
            with tokens.parentheses():
                return tree.Vector(self._number("a number"))
        if tokens.accept(*get_args(tree.RangeFunction)):
            return self._range_aggregation(token)
        if tokens.accept(*get_args(tree.VectorFunction)):
            return self._vector_aggregation(token)
        if tokens.accept("label_replace"):
            return self._label_replace(token)
        if token.kind == "name" and tokens.peek(1).word in ("(", "by", "without"):
            tokens.reject(_UNSUPPORTED_FUNCTIONS)
            tokens.reject({token.word: "use a function such as count_over_time, rate or sum"})
        matchers = stages.read_selector(tokens, self._may_match_all)
        query = tree.LogQuery(matchers, stages.read_stages(tokens))
        if stages.is_at_unwrap(tokens):
            problem = "`unwrap` belongs inside a function such as sum_over_time(...[5m])"
            raise tokens.error(problem, tokens.peek(1))
        return query

    def _label_replace(self, start: Token) -> tree.LabelReplace:
        tokens = self._tokens
        tokens.count_operator()
        with tokens.parentheses():
            operand = self._metric(self._expression(), start)
            label = self._string_argument()
            stages.check_label_names(tokens, [label])
            replacement = self._string_argument()
            source = self._string_argument()
            regex = self._string_argument()
            stages.check_capturing_regex(tokens, regex)
        if tree.is_scalar(operand):
            raise tokens.error("`label_replace` needs series; write a number as vector(0)", start)
        return tree.LabelReplace(operand, label, replacement, source, regex)

    def _string_argument(self) -> str:
        self._tokens.expect(",")
        return self._tokens.string()

    def _vector_aggregation(self, start: Token) -> tree.VectorAggregation:
        tokens = self._tokens
        function = cast(tree.VectorFunction, start.word)
        tokens.count_operator()
        grouping = self._grouping("by", "without")
        parameter = None
        with tokens.parentheses():
            if function in ("topk", "bottomk"):
                number = self._number(f"the number of series, as in {function}(10, ...)")
                if not number.is_integer() or not 1 <= number < 2**31:
                    raise tokens.error(f"`{function}` needs a whole number from 1 to {2**31 - 1}")
                parameter = int(number)
                tokens.expect(",")
            operand = self._metric(self._expression(), start)
        grouping = grouping or self._grouping("by", "without")
        if tree.is_scalar(operand):
            raise tokens.error(f"`{function}` needs series; write a number as vector(0)", start)
        if grouping and function in ("sort", "sort_desc"):
            raise tokens.error(f"`{function}` does not allow `by` or `without`; remove it", start)
        return tree.VectorAggregation(function, operand, grouping, parameter)

    def _range_aggregation(self, start: Token) -> tree.RangeAggregation:
        tokens = self._tokens
        function = cast(tree.RangeFunction, start.word)
        quantile = None
        with tokens.parentheses():
            if function == "quantile_over_time":
                quantile = self._number("a quantile, as in quantile_over_time(0.99, ...)")
                if not 0 <= quantile <= 1:
                    raise tokens.error("a quantile must be from 0 to 1, such as 0.99")
                tokens.expect(",")
            found = self._range()
            if not found.range_ns:
                raise tokens.unexpected("a range such as [5m]")
        grouping = self._grouping("by", "without")
        if found.unwrap and function in _WITHOUT_UNWRAP:
            raise tokens.error(f"`{function}` does not allow `unwrap`; remove that stage", start)
        if not found.unwrap and function not in _OF_LINES:
            raise tokens.error(f"`{function}` needs values; add `| unwrap LABEL`", start)
        if grouping and function in _WITHOUT_GROUPING:
            problem = f"`{function}` does not allow `by` or `without`; put `sum by` around it"
            raise tokens.error(problem, start)
        return tree.RangeAggregation(
            function, found.query, found.range_ns, found.offset_ns, found.unwrap, grouping, quantile
        )

    def _range(self) -> _RangeArgument:
        """Consume a log query whose range follows either the selector or the pipeline."""
        tokens = self._tokens
        if tokens.peek().text == "(":
            with tokens.parentheses():
                found = self._range()
        elif tokens.peek().kind == "name" and tokens.peek(1).word in ("(", "by", "without"):
            problem = "subqueries are not supported; a range aggregation needs a stream selector"
            raise tokens.error(problem, tokens.peek())
        else:
            found = _RangeArgument(tree.LogQuery(stages.read_selector(tokens, self._may_match_all)))
        self._window(found)
        if not found.query.stages and not found.unwrap:
            found.query = tree.LogQuery(found.query.matchers, stages.read_stages(tokens))
            found.unwrap = stages.read_unwrap(tokens)
            self._window(found)
        return found

    def _window(self, found: _RangeArgument) -> None:
        tokens = self._tokens
        if found.range_ns or not tokens.accept("["):
            return
        found.range_ns = self._duration()
        if found.range_ns <= 0:
            raise tokens.error("a range must be longer than zero")
        tokens.reject({":": "write a range such as [5m] instead of a subquery"})
        tokens.expect("]")
        if tokens.accept("offset"):
            found.offset_ns = self._duration()
        tokens.reject({"@": "use `offset`"})

    def _grouping(self, including: str, excluding: str) -> tree.Grouping | None:
        tokens = self._tokens
        word = tokens.accept(including, excluding)
        if not word:
            return None
        with tokens.parentheses():
            names = () if tokens.peek().text == ")" else tokens.separated(tokens.name)
        return tree.Grouping(tuple(dict.fromkeys(names)), word == excluding)

    def _number(self, description: str) -> float:
        text = self._tokens.signed(description)
        number = parse_number(text)
        if number is None:
            raise self._tokens.error(f"`{text}` is not a decimal number")
        return number

    def _duration(self) -> int:
        text = self._tokens.signed("a duration such as 5m")
        nanoseconds = parse_duration_ns(text)
        if nanoseconds is None:
            raise self._tokens.error(f"`{text}` is not a duration such as 30s, 5m or 1h30m")
        return nanoseconds
