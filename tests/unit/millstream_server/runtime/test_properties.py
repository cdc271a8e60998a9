"""``.properties`` files are read as Java reads them."""

import pytest

from millstream_server.cli.commands.security.files import write_properties
from millstream_server.runtime.text.settings_files import parse_settings


def values_in(text):
    return {name: value for name, value, _ in parse_settings(text.encode(), "f", is_toml=False)}


def test_properties_files_as_kafka_reads_them():
    text = "# comment\n! too\nacks = all\nssl.ca.location: /a=b\nbootstrap.servers=a:1,\\\nb:2\n\n"
    assert values_in(text) == {
        "acks": "all",
        "ssl.ca.location": "/a=b",
        "bootstrap.servers": "a:1,b:2",
    }


def test_a_line_without_a_key_is_named():
    with pytest.raises(ValueError, match="line 2"):
        values_in("a=1\nnonsense\n")


@pytest.mark.parametrize(
    ("text", "read"),
    [
        ("# see C:\\\nacks=all", {"acks": "all"}),
        ("  ! old\\\r\nacks=all", {"acks": "all"}),
        ("a=1,\\\n   2,\\\n\t3\nb=4", {"a": "1,2,3", "b": "4"}),
        ("a=1\\\n# 2\nb=3", {"a": "1# 2", "b": "3"}),
        ("a=x\\\\\nb=y", {"a": "x\\\\", "b": "y"}),
        ("a=x\\\\\\\n y", {"a": "x\\\\y"}),
        ("a=x\\\n\nb=y", {"a": "x", "b": "y"}),
        ("a=x\rb=y", {"a": "x", "b": "y"}),
        ("a=x\\", {"a": "x"}),
        ("\\\n \\\n\na=x", {"a": "x"}),
    ],
)
def test_comments_end_with_their_line_and_others_may_go_on(text: str, read: dict[str, str]) -> None:
    assert values_in(text) == read


@pytest.mark.parametrize("line", ["a.b host:1", "a.b\thost:1", "a.b = host\\:1", "a.b:host:1"])
def test_every_separator_of_java_is_read(line):
    assert values_in(line) == {"a.b": "host:1"}


@pytest.mark.parametrize(
    "value", [r"C:\temp\new", r"C:\users", r"pa\\ss\u0041\ \"", r"RULE:^CN=(.*)\\, a\.b\/c/$1/"]
)
def test_a_backslash_in_a_path_a_password_or_a_regex_is_kept(value):
    assert values_in(f"a={value}") == {"a": value}


def test_a_written_value_with_a_backslash_is_read_back(tmp_path):
    write_properties(tmp_path / "f", {"a": r"/my\data"})
    assert values_in((tmp_path / "f").read_text()) == {"a": r"/my\data"}
