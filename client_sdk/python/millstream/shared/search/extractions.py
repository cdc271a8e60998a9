"""Writes extractions as terms of a query."""

import re
from collections.abc import Iterable

from millstream._errors import InvalidRequestError

#: One pattern or regular expression, or several.
Extractions = str | Iterable[str]

# These terms are valid only at the start of a query.
_PREFIXES = re.compile(r"(?:\s*+(?:mentions=<\w++>|case=<any>)(?!\S))*+")


def extraction_term(keyword: str, text: str) -> str:
    """Return the term for ``extract`` or ``extract_regex``."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'{keyword}=<"{escaped}">'


def extracting_query(query: str, extract: Extractions, extract_regex: Extractions) -> str:
    """Return a query in which these extractions apply. Raises InvalidRequestError."""
    terms = [*_terms("extract", extract), *_terms("extract_regex", extract_regex)]
    if not isinstance(query, str):
        raise InvalidRequestError(f"query must be text, not {query!r}")
    if not terms:
        return query
    start = found.end() if (found := _PREFIXES.match(query)) else 0
    return " ".join(filter(None, [query[:start], *terms, query[start:]]))


def _terms(keyword: str, given: Extractions) -> list[str]:
    texts = list(given) if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    if not all(isinstance(text, str) for text in texts):
        raise InvalidRequestError(f"{keyword} must be text or a list of texts, not {given!r}")
    return [extraction_term(keyword, text) for text in texts]
