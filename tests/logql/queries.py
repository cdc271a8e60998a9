"""Generates valid LogQL queries, in varied spellings, about the lines of ``tests.logql.lines``."""

import json
import re
from collections.abc import Callable
from random import Random

from tests.logql.reference_templates import FALLIBLE, INFALLIBLE

STREAM_LABELS = {
    "topic": ["logs.a", "logs.b"],
    "service_name": ["api", "API", "billing", "unknown_service"],
    "host": ["web-1", "web-12", ""],
    "detected_level": ["info", "warn", "error", "unknown"],
    "env": ["prod", "prod.eu", ""],
}
_LABELS = STREAM_LABELS | {
    "trace_id": ["t1", "t2", ""],
    "level": ["info", "warning", "error", ""],
    "status": ["200", "500", "none", ""],
    "user_name": ["Zoë", "a/b", 'say "hi"', ""],
    "host_extracted": ["web-1", ""],
    "renamed": ["200", "api", ""],
}
_TEXTS = [
    "timeout",
    "Timeout",
    "imeou",
    "status",
    '"level":"',
    "Zoë",
    "u00eb",
    "t1",
    "prod",
    "#",
    "",
]
_PATTERNS = ["(?i)TIMEOUT", r"5\d\d", "^[{]", "paid|imeout", "s$", "Zo.[^a-z]", "a.*b", "(?i)zoË"]
_NUMBERS = {
    "status": ["200", "499.5", "5e2", "0"],
    "took": ["250ms", "1.5s", "1m30s"],
    "size": ["1KB", "1KiB", "12B"],
}
_COMPARISONS = ["==", "!=", ">", ">=", "<", "<="]
_PARSERS = [
    "json",
    "json",
    'json status, took, size, user_name="user.name"',
    'json status="codes[1]", user_name=`["user"]["name"]`',
    "logfmt",
    "logfmt --keep-empty",
    'logfmt took, size, status, renamed="status"',
    "pattern `<_> after <status> <_> from <client>`",
    "pattern `<_>status=<status> <renamed>=`",
    'pattern `{"<renamed>":<_>"host":"<host>"`',
    r"regexp `(status|after)\W+(?P<status>\d+)(.*took\W+(?P<took>[\d.]+m?s))?`",
    r"regexp `(?i)(?P<renamed>timeout|paid)|(?P<host>web-\d+)`",
]
_LINE_PATTERNS = ["<_>timeout<_>", "{<_>}", "<_> after <_> ms <_>", "<_>status=200<_>", "timeout"]
_ADDRESSES = ["10.0.0.1", "10.0.0.7/24", "10.0.0.2-110.0.0.1", "2001:db8::/32"]
_DURATIONS = ["1ms", "500ms", "1s", "1s", "2s", "3s", "1s500ms", "1m", "1h", "1500us"]
_OF_LINES = ["count_over_time"] * 4 + ["rate", "bytes_over_time", "bytes_rate"]
_OF_VALUES = ["avg", "min", "max", "first", "last", "stddev", "stdvar", "quantile"]


class QueryGenerator:
    """A seeded source of queries."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._choice = random.choice

    def log_query(self) -> str:
        """Return a selector with a pipeline."""
        return self.selector() + self._pipeline(self._chance(0.5))

    def selector(self) -> str:
        """Return a stream selector."""
        matchers = [self._choice(['service_name=~".+"', 'topic!=""', 'service_name="api"'])]
        matchers += self._several(lambda: self._matcher(STREAM_LABELS), 0, 1)
        self._random.shuffle(matchers)
        return f"{{{self._choice([',', ', ']).join(matchers)}}}"

    def metric_query(self) -> str:
        """Return a query whose result is series."""
        if self._chance(0.1):
            return self._error_count()
        return self._choice(
            [self._range, self._aggregation, self._operation] * 3 + [self._relabeling]
        )()

    def histogram(self, step_ms: int) -> str:
        """Return a query like Grafana's histogram, for which sealed summaries may be enough."""
        names = self._choice(["level, detected_level", self._name()])
        lines = self.selector() + self._pipeline(False)
        return f"sum by ({names}) (count_over_time({lines} | drop __error__[{step_ms}ms]))"

    def _error_count(self) -> str:
        name, errors = self._choice(
            [
                ("__error__", ""),
                (self._name(), ' | __error__!=""'),
                (self._name(), ' | __error__="JSONParserErr"'),
            ]
        )
        return (
            f"sum by ({name}) (count_over_time({self._with_range(self._pipeline(True) + errors)}))"
        )

    def _operation(self) -> str:
        # Counts are exact, so that rounding cannot change the result of a comparison.
        grouping = self._grouping()
        left, right = (f"sum {grouping} ({self._of_lines('count_over_time')})" for _ in range(2))
        operator = self._choice([*"+-*/%", *_COMPARISONS, "> bool", "== bool"])
        number = self._choice(["0", "2", "-1", "0.5", "2 ^ 2", "(1 + 2)"])
        return self._choice(
            [
                f"{left} {operator} {right}",
                f"{left} {operator} {number}",
                f"{number} {operator} {right}",
                f"{left} {self._choice(['and', 'or', 'unless'])} {right}",
                f"{left} {self._choice(['and on', 'unless ignoring'])} (host) {right}",
                f"100 * ({left} or vector(0)) / {right}",
                # The sum does not depend on which of two equal series is chosen.
                f"sum({self._choice(['topk', 'bottomk'])}(2, {left}))",
                f"{self._choice(['sort', 'sort_desc'])}({left})",
            ]
        )

    def _relabeling(self) -> str:
        source = self._name()
        counts = f"sum by ({source}) ({self._of_lines('count_over_time')})"
        # No two series get the same labels, which would be an error.
        label, replacement, regex = self._choice(
            [
                (source, "(none)", "^$"),
                (source, "<$1>", "(.+)"),
                ("part", "${last}_$1", "(.).*(?P<last>[a-z0-9])"),
                ("part", "$1", "(w?).*"),
            ]
        )
        arguments = ", ".join(map(self._quoted, (label, replacement, source, regex)))
        replaced = f"label_replace({counts}, {arguments})"
        return self._choice([replaced, f"sum by ({label}) ({replaced})"])

    def _aggregation(self) -> str:
        function = self._choice(["sum"] * 6 + ["avg", "min", "max", "count", "stddev", "stdvar"])
        operand = self._aggregation() if self._chance(0.1) else self._range()
        parts = [f"({operand})", self._grouping()]
        self._random.shuffle(parts)
        return " ".join([function, *parts])

    def _range(self) -> str:
        if self._chance(0.6):
            return self._of_lines(self._choice(_OF_LINES))
        value = self._choice(["status", "duration(took)", "duration_seconds(took)", "bytes(size)"])
        errors = ' | __error__=""' * self._chance(0.9)
        argument = self._with_range(f"{self._pipeline(True)} | unwrap {value}{errors}")
        if self._chance(0.2):
            return f"{self._choice(['rate', 'sum_over_time'])}({argument})"
        function = self._choice(_OF_VALUES)
        if function == "quantile":
            argument = f"{self._choice(['0', '0.5', '0.99', '1'])}, {argument}"
        return f"{function}_over_time({argument}) {self._grouping()}"

    def _of_lines(self, function: str) -> str:
        errors = self._choice(["", ' | __error__=""', " | drop __error__, __error_details__"])
        return f"{function}({self._with_range(self._pipeline(self._chance(0.3)) + errors)})"

    def _with_range(self, pipeline: str) -> str:
        window = f"[{self._choice(_DURATIONS)}]"
        if self._chance(0.2):
            window += f" offset {self._choice(['1s', '1ms', '2500ms'])}"
        selector = self.selector()
        forms = [selector + pipeline + window, selector + window + pipeline]
        if "unwrap" in pipeline:  # Grafana's grammar lacks the other combinations.
            return forms[1] if "offset" in window else self._choice(forms)
        return self._choice([*forms, f"({selector}{pipeline}) {window}"])

    def _grouping(self) -> str:
        names = ", ".join(self._several(self._name, 0, 3))
        return self._choice(["", f"by ({names})", f"by({names})", f"without ({names})"])

    def _pipeline(self, parses: bool) -> str:
        stages = self._several(self._stage, 0, 1)
        if parses:
            stages += [f"| {self._choice(_PARSERS)}", *self._several(self._stage, 0, 2)]
        text = ""
        for stage in stages:
            # In `| drop a != "b"`, the line filter would become a part of the list.
            if not (stage.startswith("!") and re.search(r"\| (drop|keep) [^\n]*$", text)):
                text += self._choice([" ", " ", "\n\t", " # a comment\n"]) + stage
        return text

    def _stage(self) -> str:
        if self._chance(0.3):
            return self._format()
        if self._chance(0.1):
            return f"{self._choice(['|>', '!>'])} {self._quoted(self._choice(_LINE_PATTERNS))}"
        if self._chance(0.1):
            start = self._choice(["|=", "!=", "| client =", "| client !="])
            return f"{start} ip({self._quoted(self._choice(_ADDRESSES))})"
        kind = self._random.randrange(10)
        if kind < 4:
            operator = self._choice(["|=", "!=", "|~", "!~"])
            texts = _PATTERNS if "~" in operator else _TEXTS
            values = self._several(lambda: self._quoted(self._choice(texts)), 1, 2)
            return f"{operator} {' or '.join(values)}"
        if kind < 8:
            return f"| {self._label_filter()}"
        if kind < 9:
            items = self._several(
                lambda: self._choice([self._name(), self._matcher(_LABELS)]), 1, 3
            )
            return f"| {self._choice(['drop', 'keep'])} {', '.join(items)}"
        source = self._choice(["status", "service_name", "trace_id"])
        return f"| label_format {self._choice(['renamed', 'host'])}={source}"

    def _format(self) -> str:
        template = self._quoted(self._choice(list(INFALLIBLE)))
        fallible = self._quoted(self._choice(list(FALLIBLE)))
        text = self._quoted(self._choice(_TEXTS))
        return self._choice(
            [
                f"| line_format {template}",
                f"| line_format {template} |= {text}",
                f'| line_format {fallible} | __error__=""',
                f"| label_format {self._choice(['renamed', 'host', 'status'])}={template}",
                f"| label_format level={template}, renamed={fallible}",
                '| decolorize |= "imeout"',
            ]
        )

    def _label_filter(self) -> str:
        if self._chance(0.25):
            joint = self._choice([" and ", " or ", " or ", ", "])
            return f"({self._label_filter()}{joint}{self._matcher(_LABELS)})"
        if self._chance(0.7):
            return self._matcher(_LABELS)
        name = self._choice(list(_NUMBERS))
        return f"{name} {self._choice([*_COMPARISONS, '='])} {self._choice(_NUMBERS[name])}"

    def _matcher(self, labels: dict[str, list[str]]) -> str:
        name = self._choice(list(labels))
        operator = self._choice(["=", "!=", "=~", "!~"])
        value = self._choice(labels[name])
        if "~" in operator:
            other = self._choice(labels[name])
            value = self._choice(
                [value, f"{value}|{other}", f"{value[:2]}.*", f"(?i){value}", ".+"]
            )
        return name + operator + self._quoted(value)

    def _name(self) -> str:
        return self._choice(list(_LABELS))

    def _quoted(self, text: str) -> str:
        return self._choice([f"`{text}`", json.dumps(text), json.dumps(text, ensure_ascii=False)])

    def _several(self, item: Callable[[], str], least: int, most: int) -> list[str]:
        return [item() for _ in range(self._random.randint(least, most))]

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability
