"""The functions by their names in templates. To add a function, add a row."""

import inspect
import operator
import sys
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any

from millstream_server.search.logql.templates.functions import (
    dates,
    formatting,
    logic,
    numbers,
    texts,
)
from millstream_server.search.logql.templates.functions.limits import Budget, TemplateError
from millstream_server.search.logql.templates.functions.times import Time
from millstream_server.search.logql.templates.functions.values import Value, type_name

LINE = "__line__"
TIMESTAMP = "__timestamp__"
NOW = "now"
#: ``now`` stands for this variable, which the broker declares so that all scans use one time.
NOW_VARIABLE = "$__now__"
#: These functions evaluate their arguments only until the result is known.
SHORT_CIRCUITS = ("and", "or")
#: The first argument of these functions is a regular expression.
WITH_REGEX = ("count", "regexReplaceAll", "regexReplaceAllLiteral")
_CHECKED_TYPES: dict[Any, type] = {str: str, int: int, int | None: int, Time: Time}


class Function:
    """A Python function for templates. Its annotations determine the types that it accepts, and it
    receives the line's budget if its first parameter is a ``Budget``."""

    def __init__(self, name: str, implementation: Callable[..., Value]) -> None:
        self._name = name
        self._implementation = implementation
        parameters = list(inspect.signature(implementation).parameters.values())
        self._takes_budget = parameters[0].annotation is Budget
        if self._takes_budget:
            del parameters[0]
        fixed = [each for each in parameters if each.kind is not each.VAR_POSITIONAL]
        self._types = [_CHECKED_TYPES.get(each.annotation) for each in fixed]
        least = sum(each.default is each.empty for each in fixed)
        #: The allowed numbers of arguments.
        self.arity = range(least, len(fixed) + 1 if fixed == parameters else sys.maxsize)

    def call(self, budget: Budget, arguments: Sequence[Value]) -> Value:
        """Return the result, and account for the work. Raises TemplateError."""
        for wanted, argument in zip(self._types, arguments, strict=False):
            if wanted is not None and type(argument) is not wanted:
                raise TemplateError(
                    f"{self._name}: expected {type_name(wanted)}, found {type_name(type(argument))}"
                )
        budget.step(sum(len(argument) for argument in arguments if isinstance(argument, str)))
        try:
            if self._takes_budget:
                result = self._implementation(budget, *arguments)
            else:
                result = self._implementation(*arguments)
        except ValueError as error:
            raise TemplateError(f"{self._name}: {error}") from None
        except ArithmeticError:
            raise TemplateError(f"{self._name}: a number is out of range") from None
        if isinstance(result, str):
            budget.step(len(result))
        return result


_IMPLEMENTATIONS: dict[str, Callable[..., Value]] = {
    "eq": logic.equals,
    "ne": logic.differs,
    "lt": logic.ordering(operator.lt),
    "le": logic.ordering(operator.le),
    "gt": logic.ordering(operator.gt),
    "ge": logic.ordering(operator.ge),
    "not": logic.is_empty,
    "default": logic.default,
    "len": logic.length,
    "index": logic.index,
    "slice": logic.slice_of,
    "fromJson": logic.from_json,
    "print": formatting.print_values,
    "println": formatting.print_line,
    "printf": formatting.print_formatted,
    "lower": texts.lower,
    "ToLower": texts.lower,
    "upper": texts.upper,
    "ToUpper": texts.upper,
    "title": texts.title,
    "trunc": texts.trunc,
    "substr": texts.substr,
    "alignLeft": texts.align_left,
    "alignRight": texts.align_right,
    "replace": texts.replace,
    "Replace": texts.replace_first,
    "repeat": texts.repeat,
    "indent": texts.indent,
    "nindent": texts.indent_on_new_line,
    "contains": texts.contains,
    "hasPrefix": texts.has_prefix,
    "hasSuffix": texts.has_suffix,
    "trim": texts.trim_space,
    "TrimSpace": texts.trim_space,
    "Trim": texts.trim,
    "TrimLeft": texts.trim_left,
    "TrimRight": texts.trim_right,
    "TrimPrefix": texts.trim_prefix,
    "TrimSuffix": texts.trim_suffix,
    "trimAll": texts.text_last(texts.trim),
    "trimPrefix": texts.text_last(texts.trim_prefix),
    "trimSuffix": texts.text_last(texts.trim_suffix),
    "b64enc": texts.encode_base64,
    "b64dec": texts.decode_base64,
    "urlencode": texts.encode_url,
    "urlquery": texts.encode_url,
    "urldecode": texts.decode_url,
    "count": texts.count_matches,
    "regexReplaceAll": texts.replace_matches,
    "regexReplaceAllLiteral": texts.replace_matches_literally,
    "int": numbers.to_int,
    "float64": numbers.to_float,
    "add": numbers.of_integers(operator.add),
    "sub": numbers.of_integers(operator.sub),
    "mul": numbers.of_integers(operator.mul),
    "div": numbers.of_integers(numbers.quotient),
    "mod": numbers.of_integers(numbers.remainder),
    "min": numbers.of_integers(min),
    "max": numbers.of_integers(max),
    "addf": numbers.of_decimals(operator.add),
    "subf": numbers.of_decimals(operator.sub),
    "mulf": numbers.of_decimals(operator.mul),
    "divf": numbers.of_decimals(numbers.decimal_quotient),
    "minf": numbers.of_decimals(Decimal.min),
    "maxf": numbers.of_decimals(Decimal.max),
    "ceil": numbers.ceil,
    "floor": numbers.floor,
    "round": numbers.round_to,
    "bytes": numbers.size_in_bytes,
    "duration": numbers.duration_in_seconds,
    "duration_seconds": numbers.duration_in_seconds,
    "date": dates.date,
    "toDate": dates.to_date,
    "toDateInZone": dates.to_date_in_zone,
    "unixToTime": dates.unix_to_time,
    "unixEpoch": dates.unix_epoch_in(10**9),
    "unixEpochMillis": dates.unix_epoch_in(10**6),
    "unixEpochNanos": dates.unix_epoch_in(1),
}
FUNCTIONS = {name: Function(name, each) for name, each in _IMPLEMENTATIONS.items()}
#: The allowed numbers of arguments, also for the functions that ``rendering`` evaluates itself.
ARITIES = (
    {name: function.arity for name, function in FUNCTIONS.items()}
    | dict.fromkeys((LINE, TIMESTAMP, NOW), range(1))
    | dict.fromkeys(SHORT_CIRCUITS, range(1, sys.maxsize))
)
