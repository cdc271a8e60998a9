"""Evaluates a template for one line."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream_server.search.logql.templates import nodes
from millstream_server.search.logql.templates.functions.dates import TIME_PROPERTIES
from millstream_server.search.logql.templates.functions.limits import Budget, TemplateError
from millstream_server.search.logql.templates.functions.table import (
    FUNCTIONS,
    LINE,
    NOW,
    SHORT_CIRCUITS,
    TIMESTAMP,
)
from millstream_server.search.logql.templates.functions.times import Time, format_time
from millstream_server.search.logql.templates.functions.values import (
    LabelMap,
    Value,
    member_of,
    text_of,
    type_name,
)


class TemplateInput(NamedTuple):
    """The parts of a line that a template can use."""

    labels: LabelMap
    text: str
    time_ns: int


def render(template: nodes.ParsedTemplate, line: TemplateInput, budget: Budget) -> str:
    """Return the output of a template. Raises TemplateError."""
    rendering = _Rendering(template, line, budget)
    try:
        rendering.run(template.nodes, line.labels)
    except RecursionError:
        raise TemplateError("a JSON document is nested too deeply") from None
    except (ValueError, OverflowError) as error:  # A time or its layout is out of range.
        raise TemplateError(str(error)) from None
    return "".join(rendering.output)


class _Rendering:
    def __init__(self, template: nodes.ParsedTemplate, line: TemplateInput, budget: Budget) -> None:
        self._line = line
        self._budget = budget
        self._variables: list[Value] = [None] * template.slot_count
        self._variables[nodes.ROOT_SLOT] = line.labels
        self.output: list[str] = []

    def run(self, body: Iterable[nodes.Node], dot: Value) -> None:
        for node in body:
            self._budget.step()
            if isinstance(node, str):
                self._write(node)
            elif isinstance(node, nodes.Assignment):
                self._variables[node.slot] = self._value_of(node.value, dot)
            elif isinstance(node, nodes.Choice):
                self._choose(node, dot)
            else:
                value = self._value_of(node, dot)
                self._write("<no value>" if value is None else text_of(value))

    def _write(self, text: str) -> None:
        self._budget.write(len(text))
        self.output.append(text)

    def _choose(self, choice: nodes.Choice, dot: Value) -> None:
        for branch in choice.branches:
            value = self._value_of(branch.value, dot)
            for slot in branch.slots:
                self._variables[slot] = value
            if branch.keyword == "range":
                if self._repeat(branch, value):
                    return
            elif value:
                self.run(branch.body, value if branch.keyword == "with" else dot)
                return
        self.run(choice.otherwise, dot)

    def _repeat(self, branch: nodes.Branch, collection: Value) -> bool:
        """Run the body for each item. Returns False if there is none."""
        has_items = False
        for key, item in _items_of(collection):
            self._budget.step()
            has_items = True
            # A single variable gets the item.
            for slot, value in zip(reversed(branch.slots), (item, key), strict=False):
                self._variables[slot] = value
            self.run(branch.body, item)
        return has_items

    def _value_of(self, expression: nodes.Expression, dot: Value) -> Value:
        self._budget.step()
        match expression:
            case nodes.Label():
                return member_of(self._line.labels, expression.name)
            case nodes.Constant():
                return expression.value
            case nodes.Call():
                return self._result_of(expression, dot)
            case nodes.Variable():
                return self._variables[expression.slot]
            case nodes.Member():
                value = self._value_of(expression.receiver, dot)
                for name in expression.names[:-1]:
                    self._budget.step()
                    value = _member(value, name, ())
                arguments = [self._value_of(each, dot) for each in expression.arguments]
                return _member(value, expression.names[-1], arguments)
        return dot

    def _result_of(self, call: nodes.Call, dot: Value) -> Value:
        if call.name == LINE:
            return self._line.text
        if call.name == TIMESTAMP:
            return Time(self._line.time_ns)
        if call.name == NOW:
            raise TemplateError("now: the time of the query has not been set")
        arguments = (self._value_of(argument, dot) for argument in call.arguments)
        if call.name not in SHORT_CIRCUITS:
            return FUNCTIONS[call.name].call(self._budget, list(arguments))
        for value in arguments:
            if bool(value) == (call.name == "or"):
                break
        return value


def _items_of(collection: Value) -> Iterable[tuple[Value, Value]]:
    if isinstance(collection, dict):
        return ((key, collection[key]) for key in sorted(collection))
    if isinstance(collection, list):
        return enumerate(collection)
    if type(collection) is int:
        return enumerate(range(collection))
    if collection is None:
        return ()
    raise TemplateError(f"range cannot iterate over {type_name(type(collection))}")


def _member(receiver: Value, name: str, arguments: Sequence[Value]) -> Value:
    match receiver, arguments:
        case dict(), []:
            return member_of(receiver, name)
        case Time(), [] if name in TIME_PROPERTIES:
            return TIME_PROPERTIES[name](receiver)
        case Time(), [str() as layout]:
            return format_time(receiver, layout)
    raise TemplateError(f"`.{name}` is not supported for {type_name(type(receiver))}")
