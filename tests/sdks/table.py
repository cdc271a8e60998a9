"""The pytest plugin of ``make test NAME=conformance``: prints each scenario for each language."""

import re

from tests.sdks.languages import LANGUAGES

_SCENARIO = re.compile(r"sdks/test_\w+\.py::(?:\w+::)?(\w+)\[(\w+)\]")


def pytest_terminal_summary(terminalreporter):
    outcomes = {}
    reports = [
        report
        for kind in ("passed", "skipped", "failed", "error")
        for report in terminalreporter.stats.get(kind, ())
        if _SCENARIO.search(report.nodeid)
    ]
    for report in sorted(reports, key=lambda one: one.location):
        test, language = _SCENARIO.search(report.nodeid).groups()
        outcomes.setdefault(test, {})[language] = report.outcome
    if outcomes:
        terminalreporter.write(f"\n{_table(outcomes)}\n")


def _table(outcomes):
    """Render the table as Markdown, from outcomes keyed by test name and then by language."""
    rows = [
        ["scenario", *(name for name, _ in LANGUAGES.values())],
        ["---"] * (len(LANGUAGES) + 1),
    ]
    for test, by_language in outcomes.items():
        scenario = test.removeprefix("test_").replace("_", " ")
        scenario = re.sub(r"\b(tls|ca)\b", lambda word: word[0].upper(), scenario)
        rows.append([scenario, *(by_language.get(language, "not run") for language in LANGUAGES)])
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)
