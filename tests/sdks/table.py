"""The table of scenarios and languages, which the tests print at the end of a run."""

import re

from tests.sdks.languages import LANGUAGES


def table(outcomes):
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
