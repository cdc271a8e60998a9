"""Notices have names between backticks."""

from millstream_server.runtime.text.code_spans import as_code, listed_as_code


def test_each_name_of_a_list_is_set_apart():
    assert listed_as_code(["status", "level"], " or ") == "`status` or `level`"


def test_a_name_with_a_backtick_stays_whole():
    assert as_code("a`b") == "`` a`b ``"
