"""Recognizes the syntax of other search tools, which would silently find the wrong lines.

A form that is unlikely to be meant as text is a *mistake*, and the query is rejected. A form that
also occurs in log lines is searched as text, and gets a *hint*. Quoted text gets neither.
"""

import re
from typing import NamedTuple

from millstream.shared.wording import shortened
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.runtime.text.code_spans import as_code

LEVEL_NAMES = ", ".join(names[0] for names in LEVELS)
_QUOTE_IT = "to search for this text, quote it"
_SHOWN_MAX = 60
_FIELD = r"(?P<field>[A-Za-z_@][\w.@-]{0,99}+)"
_UNIT = r"(?:[nuµm]?s|m?secs?|seconds?|mins?|minutes?|hours?|days?|[hdw%]|[kmgt](?:i?b)?|bytes)"
_WITH_UNIT = re.compile(rf"-?(?:(?:\d++(?:\.\d++)?{_UNIT})+|\d++b)", re.IGNORECASE)
_MISTAKES = [
    (re.compile(pattern), advice)
    for pattern, advice in (
        (r"&&(?![^\s(\"'])", "write AND instead of &&"),
        (r"\|\|(?![^\s(\"'])", "write OR instead of ||"),
        (r"\|=(?![^\s\"'`])", "leave out |=, because a word or a quoted phrase is a filter"),
        (r"\|~(?![^\s\"'`])", 'write message~"regex" instead of |~'),
        (rf"\{{\s*+{_FIELD}\s*+(?:=|!=|!~)", r"write conditions without braces, as in \1=value"),
        (rf"{_FIELD}:(>=?|<=|<(?=-?\d))", r"write \1\2 without the colon"),
        (
            rf"{_FIELD}[:=]\s*+[\[{{](\S{{1,40}}) TO (\S{{1,40}})[\]}}]",
            r"write a range as \1>=\2 \1<=\3",
        ),
        (
            rf"{_FIELD}(?::|\s*+==?\s*+)\([^\s()]*+\s",
            r"repeat the field for each value, as in (\1=a OR \1=b)",
        ),
        (rf"{_FIELD}\s*+!=\s*+\([^\s()]*+\s", r"repeat the field, as in \1!=a \1!=b"),
        (rf"{_FIELD}\s*+=~", r"write \1~ instead of \1=~ for a regular expression"),
        (
            rf"{_FIELD}\s*+=<([^\s<>]{{1,60}})>",
            r"write word=<\2> for a whole word, which may be in any field",
        ),
        (rf"{_FIELD}\s*+=([<>])", r"write \1\2= instead of \1=\2"),
        (rf"{_FIELD}\s*+<>", r"write \1!= instead of \1<>"),
    )
]
_HABITS = [
    (re.compile(pattern), advice)
    for pattern, advice in (
        (rf"{_FIELD}\s++(?i:not\s++in)\s*+[(\[]", r"To exclude values, write `NOT \1 in (a, b)`."),
        (
            rf"{_FIELD}(?::|\s++)(?i:in)\s*+[(\[]",
            r"Write `\1=a` for one value, and `\1 in (a, b)` for several.",
        ),
        (
            rf"{_FIELD}\s++(?:LIKE|CONTAINS|(?:like|contains)(?=\s++[\"'%]))\s",
            r"To find a part of a field, write `\1=*text*`.",
        ),
        (rf"{_FIELD}\s++(?i:between)\s++\d", r"Write a range as `\1>=a \1<=b`."),
        (
            rf"{_FIELD}\s++IS\s++(?:NOT\s++)?NULL",
            r"`\1=*` finds the lines with a value in the field.",
        ),
        (rf"_exists_:{_FIELD}", r"Did you mean `\1=*`?"),
        (
            rf"{_FIELD}:(?:\s++(?!(?:AND|OR|NOT)\b)|(?=[/\"]))(?!//)"
            rf"(\"[^\"]{{0,60}}\"|[^\s()]{{1,60}})",
            r"`\1:` is searched as text. Did you mean `\1=\2`?",
        ),
        (
            r"\|\s*+(?:json|logfmt|pattern|regexp|unpack\w*|line_format|stats|where|grep|sort)\b",
            "A query has no pipes. Fields need no parser, "
            "so write conditions such as `status>=500`.",
        ),
        (
            r"(?:\w{1,20}_over_time|rate|sum|topk)\s*+(?:by\s*+\(|\([\w(, ]{0,60}\{)",
            "A query has no functions. To count lines, use a count such as --count-by or --every.",
        ),
        (
            rf"\{{?[\"']{_FIELD}[\"']\s*+:",
            r"Words do not match the names of JSON fields. "
            r"Write `\1=value`, or `\1=*` for any value.",
        ),
        (rf"\.{_FIELD}\s*+[=!<>]", r"Write the field `\1` without the dot before it."),
        (rf"[-!]{_FIELD}:([^\s()]{{1,60}})", r"To exclude lines, write `\1!=\2`."),
        (
            r"(?<=[\"']),",
            "Separate terms with spaces. For a list of values, write `field in (a, b)`.",
        ),
        (r"[\w.-]++\s++<\w++>", "< compares a field. To search for <text>, put it in quotes."),
        (
            r"([\w.@/-]{1,60}(?:->|>>|<<|<-(?![\d.]))[^\s()\"']{0,60})",
            r'`\1` compares a field. To search for this text, put it in quotes: `"\1"`.',
        ),
        (
            r"(?:\\[b<]|word[(:])([\w.-]{1,60}+)(?:\\[b>]|\))?(?![^\s)])",
            r"To find a whole word, write `word=<\1>`.",
        ),
        (r"\+[^\W\d]", "A line must match every term, so leave out the +."),
        (r"`[^`]++`", "Backticks are searched as text. Put a phrase in double quotes."),
        (
            r"/([^\s/]{0,60}[\\\[^$][^\s/]{0,60})/(?!\S)",
            r'For a regular expression, write `message~"\1"`.',
        ),
    )
]
# The rows of the command line and the console begin with the time of day.
_SCREEN_ROW = re.compile(r"\s*+(?:> )?(?:[\w-]{1,10} ){0,2}\d\d:\d\d:\d\d\.\d{3}\s++\S++\s++\S")
_RAW_LINE = re.compile(r"[^\"'=<>~]{0,60}\d\d:\d\d:\d\d\S*+(?:\s++\S++){3}")
_REGEX_SIGNS = frozenset("\\[({^$?+")
_RANGE = re.compile(r"(\d{1,9})(?:\.\.|-)(\d{1,9})")
_WITH_COLON = re.compile(rf"{_FIELD}:(?P<value>[^/:\\][^:]*)")
_EXCLUSION = re.compile(r"[-!](?P<term>[^\W\d].*)")


class Hint(NamedTuple):
    """A sentence about a term that probably does not mean what was intended."""

    text: str
    is_negated: bool


def mistake_at(query: str, start: int) -> str | None:
    """Return the problem if the term that begins at ``start`` has the syntax of another tool."""
    for pattern, advice in _MISTAKES:
        if found := pattern.match(query, start):
            return f"{found.expand(advice)}; {_QUOTE_IT}"
    return None


def mistake_in_bound(value: str) -> str | None:
    """Return the problem if the unquoted value of a comparison is a number with a unit."""
    if not _WITH_UNIT.fullmatch(value):
        return None
    return (
        "a number cannot have a unit, so write it in the unit of the field; to compare text "
        "alphabetically, quote it"
    )


def hint_about_pasted_line(query: str) -> str | None:
    """Return a hint if the whole query looks like a log line."""
    if _SCREEN_ROW.match(query):
        return (
            "This looks like a row from the screen, whose time, level and service may be spelled "
            "differently in the line. Leave them out, and put the message in quotes."
        )
    if _RAW_LINE.match(query):
        return "This looks like a pasted line. To search for it as one phrase, put it in quotes."
    if "…[+" in query:
        return "…[+ marks text that the screen omits. Search for the text before or after it."
    return None


def hint_at(query: str, start: int) -> str | None:
    """Return a hint if the terms that begin at ``start`` look like a form of another tool."""
    for pattern, advice in _HABITS:
        if found := pattern.match(query, start):
            return found.expand(advice)
    return None


def hint_about_word(word: str, *, is_between_terms: bool) -> str | None:
    """Return a hint about an unquoted word, if it needs one."""
    word = _shortened(word)
    if word in ("or", "and") and is_between_terms:
        advice = f"Did you mean {word.upper()}, in capitals?"
    elif found := _EXCLUSION.fullmatch(word):
        advice = f"To exclude lines, write {as_code('NOT ' + found['term'])}."
    elif found := _WITH_COLON.fullmatch(word):
        condition = f"{found['field']}={found['value'].removeprefix('=')}"
        advice = f"Did you mean {as_code(condition)}?"
    elif "|" in word:
        advice = "For alternatives, write OR between the words."
    elif "&&" in word:
        advice = "To require several words, write AND between them."
    elif ".*" in word or ".+" in word:
        wildcards = word.replace(".*", "*").replace(".+", "*")
        if _REGEX_SIGNS.isdisjoint(wildcards):
            advice = f"The wildcard is *, so write {as_code(wildcards)}."
        else:
            advice = (
                f"A regular expression searches only one field, as in {as_code(f'message~{word}')}."
            )
        return f"The dot in {as_code(word)} matches only a dot. {advice}"
    else:
        return None
    return f"{as_code(word)} is searched as text. {advice}"


def hint_about_value(field: str, value: str) -> str | None:
    """Return a hint about the unquoted value of ``field=value``, if it needs one."""
    field = _shortened(field)
    value = _shortened(value)
    term = as_code(f"{field}={value}")
    as_text = f"{term} is compared as one value."
    if "," in value or (value.startswith("[") and value.endswith("]")):
        items = list(filter(None, value.strip("()[]{}").split(",")))
        listed = ", ".join(items) if len(items) > 1 else "a, b"
        return f"{as_text} For a list of values, write {as_code(f'{field} in ({listed})')}."
    found = _RANGE.fullmatch(value)
    if found and int(found[1]) < int(found[2]):
        bounds = f"{field}>={found[1]} {field}<={found[2]}"
        return f"{as_text} For a range, write {as_code(bounds)}."
    if value.endswith("?") or (value.startswith("%") and value.endswith("%")):
        return f"{as_text} The only wildcard is *."
    # A final `.*` is usual in a pattern for dotted names, as in `logger=app.*`.
    if "|" not in value and ".*" not in value.removesuffix(".*"):
        return None
    return f"{term} is not a regular expression. Did you mean {as_code(f'{field}~{value}')}?"


def hint_about_path(value: str) -> str | None:
    """Return a hint if the value of ``path=value`` includes a query string."""
    path, _, query = map(_shortened, value.partition("?"))
    if not (path and query):
        return None
    meant = as_code(f"path={path} query={query}")
    return f"In access logs, `path` ends before the `?`. Did you mean {meant}?"


def hint_about_level(value: str) -> str:
    """Return a hint about an unknown level, which is a typing error or a custom level."""
    return f"{_shortened(value)!r} is not a known level. The known levels are {LEVEL_NAMES}."


def _shortened(text: str) -> str:
    return shortened(text, _SHOWN_MAX)
