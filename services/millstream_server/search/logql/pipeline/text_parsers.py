"""``| regexp`` and ``| pattern``. A line that does not fit gets neither labels nor an error."""

from millstream_server.search.logql.pipeline.processed import ProcessedLine
from millstream_server.search.logql.regexes import capturing_regex_for
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.line_patterns import UNNAMED, LinePattern, parse_pattern


def captured_names(stage: tree.Regexp | tree.Pattern) -> list[str]:
    """Return the labels that a stage extracts."""
    if isinstance(stage, tree.Regexp):
        return list(capturing_regex_for(stage.expression).numbers)
    return parse_pattern(stage.expression).names


def extract_regexp(stage: tree.Regexp, line: ProcessedLine) -> None:
    """Run ``| regexp`` on the first match."""
    regex = capturing_regex_for(stage.expression)
    if groups := regex.first_match(line.text):
        for name, number in regex.numbers.items():
            if groups[number]:
                line.capture(name, groups[number])


def extract_pattern(pattern: LinePattern, line: ProcessedLine) -> None:
    """Run ``| pattern``. A capture ends at the first occurrence of the text after it. If there is
    none, the capture takes the rest of the line, and the later captures stay empty."""
    text = line.text
    if not text.startswith(pattern.prefix):
        return
    start = len(pattern.prefix)
    for name, literal in pattern.captures:
        end = text.find(literal, start) if literal else -1
        value = text[start:] if end < 0 else text[start:end]
        if value and name != UNNAMED:
            line.capture(name, value)
        if end < 0:
            return
        start = end + len(literal)
