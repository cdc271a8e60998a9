"""Converts between the types of parsers and their messages."""

from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.parsers.types import (
    SYNTAXES,
    Parser,
    ParserInfo,
    ParserSample,
    ParserTrial,
    PolicyEffect,
)
from millstream._errors import InvalidRequestError
from millstream.v1 import parser_service_pb2 as pb

_NUMBERS = {syntax: pb.ParserSyntax.Value(f"PARSER_SYNTAX_{syntax.upper()}") for syntax in SYNTAXES}


def parser_message(parser: Parser) -> pb.Parser:
    """Raises InvalidRequestError for the mistakes that the message cannot express."""
    if len(parser.formats) != 1:
        raise InvalidRequestError(
            f"the parser {parser.name} needs exactly one of {', '.join(SYNTAXES)}"
        )
    [(syntax, text)] = parser.formats.items()
    return build(
        pb.Parser,
        name=parser.name,
        topics=parser.topics,
        where=parser.where,
        syntax=_NUMBERS[syntax],
        format=text,
        time_layout=parser.time_layout,
        time_zone=parser.time_zone,
        levels=parser.levels,
    )


def info_of(stored: pb.StoredParser) -> ParserInfo:
    """Convert a stored parser. One with a syntax of a later release has no format."""
    message = stored.parser
    formats: dict[str, Any] = {
        syntax: message.format for syntax, number in _NUMBERS.items() if number == message.syntax
    }
    parser = Parser(
        message.name,
        topics=message.topics,
        where=message.where,
        time_layout=message.time_layout,
        time_zone=message.time_zone,
        levels=dict(sorted(message.levels.items())),
        **formats,
    )
    return ParserInfo(
        name=parser.name,
        parser=parser,
        fields=tuple(stored.fields),
        updated_by=stored.updated_by,
        updated_ms=stored.updated_ms,
        editable=stored.editable,
        rule=stored.rule,
        revision=stored.revision,
    )


def trial_of(response: pb.TestParserResponse) -> ParserTrial:
    """Convert the result of a test."""
    failures = (
        f"The lines of {failure.topic}-{failure.partition} are missing: {failure.message}."
        for failure in response.failures
    )
    return ParserTrial(
        tested_lines=response.tested_lines,
        matched_lines=response.matched_lines,
        samples=tuple(map(_sample_of, response.samples)),
        warnings=(*response.warnings, *failures),
    )


def effect_of(effect: pb.PolicyEffect) -> PolicyEffect:
    """Convert the effect of a change on a policy."""
    return PolicyEffect(
        effect.policy, effect.tested_lines, effect.added_lines, effect.removed_lines
    )


def _sample_of(sample: pb.ParserSample) -> ParserSample:
    return ParserSample(
        text=sample.text,
        matched=sample.matched,
        fields={field.name: field.value for field in sample.fields},
        level=sample.level or None,
        time_ms=sample.time_ms if sample.HasField("time_ms") else None,
    )
