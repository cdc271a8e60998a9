"""The samples and warnings of ``TestParser``."""

import json

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.parser_service.trial.report import report_of
from millstream_server.parser_service.trial.task import TrialLine, TrialTask

NOON_MS = 1_738_324_800_000  # on 2025-01-31


def rule(name, **options):
    pattern = "<time>|<level>|<message>"
    return rule_of(pb.Parser(name=name, syntax=pb.PARSER_SYNTAX_PATTERN, format=pattern, **options))


def report(*texts, stored=(), **options):
    lines = [TrialLine("logs", text.encode(), NOON_MS) for text in texts]
    return report_of(TrialTask(rule("mine", **options), lines, {"logs": stored}))


def test_an_unreadable_time_and_an_unknown_level_are_reported_until_options_explain_them():
    line = "13h00 on 31~01~2025|OUCH|declined"
    time, level = report(line, line).warnings
    assert "2 lines cannot be read, for example '13h00 on 31~01~2025'" in time
    assert "2 lines is unknown: 'OUCH'" in level
    explained = report(
        line, time_layout="%Hh%M on %d~%m~%Y", time_zone="Europe/Paris", levels={"OUCH": "error"}
    )
    assert not explained.warnings
    assert (explained.samples[0].time_ms, explained.samples[0].level) == (NOON_MS, "ERROR")


def test_a_time_without_a_zone_is_read_as_utc_with_a_warning():
    result = report("2025-01-31 12:00:00|INFO|paid")
    [warning] = result.warnings
    assert "assume UTC" in warning
    assert result.samples[0].time_ms == NOON_MS


def test_an_ambiguous_zone_is_read_as_ship_reads_it():
    texts = ("06:00:00 CST", "20:00:00 CST", "13:00:00 IST")
    result = report(*(f"2025-01-31 {text}|INFO|paid" for text in texts), time_layout="%F %T %Z")
    assert [sample.time_ms for sample in result.samples] == [NOON_MS] * 3
    assert not result.warnings


def test_the_time_of_a_sample_includes_unpadded_milliseconds():
    parser = pb.Parser(syntax=pb.PARSER_SYNTAX_PYTHON, format="%(asctime)s.%(msecs)d %(message)s")
    line = TrialLine("logs", b"2025-01-31 12:00:00.5 paid", NOON_MS)
    [sample] = report_of(TrialTask(rule_of(parser), [line], {"logs": ()})).samples
    assert sample.time_ms == NOON_MS + 5


def test_a_warning_names_the_parser_that_takes_the_lines():
    stored = (rule("early"), rule("mine"), rule("other", where="service=x"), rule("used"))
    earlier, later = report("2025-01-31T12:00:00Z|INFO|paid", stored=stored).warnings
    assert earlier.endswith("which is `early`.")
    assert later.startswith("The parser `used` also matches 1")
    assert later.endswith("which is `mine`.")


def test_samples_are_unwrapped_short_and_valid_text():
    wrapped = "2025-01-31T12:00:00.000000000Z stdout F starting"
    broken = json.dumps({"message": "12:00:00|INFO|\ud800" + "x" * 5000})
    matched, unmatched = report(wrapped, broken).samples
    assert unmatched.text == "starting"
    assert matched.text.startswith("12:00:00|INFO|")
    assert matched.text.endswith("x…")


def test_a_level_that_differs_from_that_of_the_built_in_formats_gets_a_warning():
    [warning] = report("2025-01-31T12:00:00Z|ERROR|no tea", levels={"ERROR": "info"}).warnings
    assert warning.endswith("gets INFO instead of ERROR.")


def test_a_time_that_differs_from_that_of_the_built_in_formats_gets_a_warning():
    options = {"time_layout": "%d/%m/%Y %T", "time_zone": "UTC"}
    [warning] = report("02/01/2025 12:00:00|INFO|paid", **options).warnings
    assert "gets 2025-01-02" in warning
    assert "instead of 2025-02-01" in warning


def test_a_line_that_would_no_longer_start_a_record_gets_a_warning():
    [warning] = report("2025-01-31T12:00:00Z|INFO|paid", "tea", "ERROR no tea").warnings
    assert "1 line without a time or a level, for example 'tea'" in warning
