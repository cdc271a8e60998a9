"""Each kind of file that users write, with the mistakes that they make. A mistake gives the
intended result, or an error or a warning that names its cause and its line."""

from functools import reduce
from pathlib import Path
from types import SimpleNamespace

import pytest

from millstream import InvalidConfigError
from millstream._client.credential_sources import TokenFile
from millstream.shared.text.reporting import FILES_LOGGER, warn_once
from millstream_server.archive.store import bucket_options
from millstream_server.cli.commands.alerts.destination_options import read_body, read_secret
from millstream_server.cli.commands.declarative.declaration import parse_declaration
from millstream_server.cli.commands.groups.offset_file import parse_offsets
from millstream_server.cli.commands.security.users import obtain_password
from millstream_server.cli.invocation import credentials
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.properties import read_properties_file
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.files.secret_files import admin_token_hash
from millstream_server.security.authentication.tokens import hash_of
from millstream_server.sql.command import _read_sql

LEFT, RIGHT, NBSP, DASH = "\u201c", "\u201d", "\xa0", "\u2013"
SECRET = "0123456789abcdef" * 2
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]


@pytest.fixture(autouse=True)
def warned(caplog):
    """Return a function that returns the warnings so far."""
    warn_once.cache_clear()
    caplog.set_level("WARNING", FILES_LOGGER)
    return lambda: "\n".join(caplog.messages)


@pytest.fixture
def saved(tmp_path):
    def saved(name, text, encoding="utf-8"):
        (tmp_path / name).write_bytes(text.encode(encoding))
        return str(tmp_path / name)

    return saved


def assert_warning(found, line, cause):
    if cause:
        assert f"line {line}: " in found
        assert cause in found
    else:
        assert not found


# YAML. `alert apply` and `dashboard apply` read parts of the file of `cluster apply`.

# The typed line is the fifth of each file. The path leads to the mapping that contains it.
ENTRIES = {
    "topic": ("\n\ntopics:\n- name: t\n  ", ["topics", 0]),
    "setting": ("\ntopics:\n- name: t\n  settings:\n    ", ["topics", 0, "settings"]),
    "rule": ("alerts:\n  rules:\n  - name: r\n    topics: t\n    ", ["alerts", "rules", 0]),
    "label": (
        "alerts:\n  rules:\n  - {name: r, topics: t,\n     labels: {\n      ",
        ["alerts", "rules", 0, "labels"],
    ),
    "parser": ("\n\nparsers:\n- name: p\n  ", ["parsers", 0]),
    "policy": ("\npolicies:\n- name: p\n  topics: t\n  ", ["policies", 0]),
    "dashboard": ("\n\ndashboards:\n- name: d\n  ", ["dashboards", 0]),
}


def declared(entry, typed):
    """Return the value that a line gives its key."""
    start, path = ENTRIES[entry]
    text = start + typed + ("}}\n" if entry == "label" else "\n")

    def step(value, key):
        return value[key] if isinstance(value, tuple | dict) else getattr(value, key)

    return reduce(step, [*path, typed.partition(":")[0]], parse_declaration(text.encode(), "f"))


@pytest.mark.parametrize(
    ("entry", "typed", "value", "warning"),
    [
        ("setting", "retention.ms: 010", 10, ""),
        ("setting", "retention.ms: 1_000", 1000, ""),
        ("setting", "retention.ms: 6.048e+08", 604_800_000, ""),
        ("setting", "retention.ms: -1", -1, ""),
        ("setting", "retention.ms: 30d  # a month", "30d", ""),
        ("setting", "retention.ms:\t30d", "30d", ""),
        ("setting", f"retention.ms: {DASH}1", f"{DASH}1", "en dash"),
        ("setting", f"retention.ms: {LEFT}30d{RIGHT}", f"{LEFT}30d{RIGHT}", "curly quotes"),
        ("setting", f"retention.ms: 30d{NBSP}", f"30d{NBSP}", "no-break space"),
        ("setting", "preallocate: no", False, ""),
        ("setting", "min.cleanable.dirty.ratio: 0.10", 0.1, ""),
        ("topic", "partitions: 010", 10, ""),
        ("topic", "partitions: 08", 8, ""),
        ("topic", "partitions: 0x10", 16, ""),
        ("topic", "partitions: 1e3", 1000, ""),
        ("rule", "above: 1e3", 1000, ""),
        ("rule", "above: 1.10", 1.1, ""),
        ("rule", "silence: on", True, ""),
        ("rule", "query: 500", "500", ""),
        ("rule", "query: 010", "010", ""),
        ("rule", "query: 1.10", "1.10", ""),
        ("rule", "query: no", "no", ""),
        ("rule", "query: 12:00:00", "12:00:00", ""),
        ("rule", "query: 2026-01-05", "2026-01-05", ""),
        ("rule", "query: !!str 010", "010", ""),
        ("rule", "to: [007, on]", ("007", "on"), ""),
        ("rule", "query: '\"timed out\"'", '"timed out"', ""),
        ("rule", 'query: "level=error shop"', "level=error shop", ""),
        ("rule", 'query: "timed out"', "timed out", "for a phrase"),
        ("rule", f"query: {LEFT}timed out{RIGHT}", f"{LEFT}timed out{RIGHT}", "curly quotes"),
        ("rule", "query: build #42", "build", "begins a comment"),
        ("rule", "query: order #([0-9]+)", "order", "begins a comment"),
        ("rule", "query: build # the nightly one", "build", ""),
        ("rule", "description: Ask in #oncall", "Ask in", "begins a comment"),
        ("rule", f"description: See {LEFT}Disks{RIGHT}", f"See {LEFT}Disks{RIGHT}", ""),
        ("label", "page: true", True, ""),
        ("label", "page: yes", True, "as true"),
        ("label", "code: 1_000", 1000, "as 1000"),
        ("label", "code: 010", "010", ""),
        ("label", "version: 1.10", "1.10", ""),
        ("label", "commit: 1e3", "1e3", ""),
        ("label", "at: 12:30", "12:30", ""),
        ("label", "on: call", "call", ""),
        (
            "parser",
            "levels: {010: info, 3: warn, no: x}",
            {"010": "info", 3: "warn", "no": "x"},
            "",
        ),
        ("parser", f"where: app={LEFT}a{RIGHT}", f"app={LEFT}a{RIGHT}", "curly quotes"),
        ("parser", r'regex: "\bid\b"', "\bid\b", "control character"),
        ("parser", r"regex: '\bid\b'", r"\bid\b", ""),
        ("policy", 'where: app=""a b""', 'app=""a b""', "doubled quotes"),
        ("policy", "drop: off", False, ""),
        ("dashboard", f"filter: app={LEFT}a{RIGHT}", f"app={LEFT}a{RIGHT}", "curly quotes"),
    ],
)
def test_a_yaml_value_is_read_as_intended_or_with_a_warning(entry, typed, value, warning, warned):
    found = declared(entry, typed)
    assert (found, type(found)) == (value, type(value))
    assert_warning(warned(), 5, warning)


@pytest.mark.parametrize(
    ("entry", "typed", "cause"),
    [
        ("setting", "retention.ms: 12:00:00", "base 60"),
        ("setting", "retention.ms: 1:30.5", "base 60"),
        ("setting", "retention.ms:", "got `null`"),
        ("setting", "retention.ms=30d", "Expected `object`"),
        ("topic", "partitions: 1,000", "Expected `int`"),
        ("topic", "partitions: 2026-01-05", "Expected `int`"),
        ("topic", 'partitions: "3"', "quotes, which make the value a text"),
        ("topic", "partitions: yes", "Expected `int`"),
        ("topic", "partitions: !!int many", "not a valid int"),
        ("topic", f"partitions: {LEFT}3{RIGHT}", "curly quotes"),
        ("topic", f"partitions: {DASH}3", "en dash"),
        ("topic", f"{NBSP}partitions: 3", "no-break space"),
        ("topic", "\tpartitions: 3", "a tab"),
        ("topic", "partition: 3", "the valid keys are name, partitions"),
        ("topic", "name: u", "duplicate key `name`"),
        ("topic", "settings: {{ settings }}", "braces"),
        ("topic", "partitions: 3\x1b", "not allowed"),
        ("rule", "for: 1:30", "base 60"),
        ("rule", "query: null", "put it in quotes"),
        ("rule", 'query: ""timed out""', "doubled quotes"),
        ("rule", 'query: "timed out" level=error', "text after a closing quote"),
        ("rule", f'query: "timed out{RIGHT}', "curly quotes"),
        ("rule", 'query: "timed out', "not closed"),
        ("rule", "query: error: disk full", "a colon inside a value"),
        ("rule", "query: *timeout", "begins with a sign"),
        ("rule", "query: !debug", "begins with a sign"),
        ("rule", "by: [@route]", "begins with a sign"),
        ("parser", r'regex: "\d+"', "a backslash"),
    ],
)
def test_an_invalid_yaml_value_is_reported_with_its_line(entry, typed, cause):
    with pytest.raises(UsageError, match="f, line 5: ") as raised:
        declared(entry, typed)
    assert cause in raised.value.message


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (f"topics:\n{DASH} name: a\n  partitions: 1".encode(), "line 2 has the character U\\+2013"),
        (f"topics:\n{NBSP * 2}- name: a".encode(), "line 2 has the invisible character"),
        (f"topics:\n- name: {LEFT}a{RIGHT}".encode("cp1252"), "in line 2; save it as UTF-8"),
        ("topics: []".encode("utf-16-le"), "UTF-16 without a byte-order mark"),
        (b"topics: []\n---\nusers: []", "line 2: expected a single document"),
        (b"topics: &a [*a]", "nested too deeply"),
        (b"topics: [{<<: {name: a, name: b}}]", "duplicate key"),
        (b"```yaml\ntopics: []\n```", "line 1: .*Markdown"),
        (b"# nothing", "f is empty"),
    ],
)
def test_a_yaml_file_with_a_wrong_structure_names_the_cause(content, message):
    with pytest.raises(UsageError, match=message):
        parse_declaration(content, "f")


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_yaml_with_anchors_is_read_in_every_encoding(encoding, warned):
    text = (
        "topics:\r\n- &a {name: a, partitions: 2}\r\n- &b {<<: *a, name: b}\r\n- {<<: *b, name: c}"
    )
    topics = parse_declaration(text.encode(encoding), "f").topics
    assert [(one.name, one.partitions) for one in topics] == [("a", 2), ("b", 2), ("c", 2)]
    assert not warned()


def test_the_quotes_of_json_cause_no_warning(warned):
    text = b'{\n\t"dashboards": [{"name": "d", "filter": "timed out"}]\n}'
    assert parse_declaration(text, "f").dashboards[0].filter == "timed out"
    assert not warned()


# Offsets. The forms of spreadsheets are tested with their parser.


@pytest.mark.parametrize(
    ("typed", "offset", "warning"),
    [("010", 10, ""), ("1_000", 1000, ""), ("1\n  offset: 2", 2, "duplicate key")],
)
def test_an_offset_in_yaml_is_read_as_intended(typed, offset, warning, warned):
    found = parse_offsets(f"- topic: no\n  partition: 0\n  offset: {typed}", "g")
    assert found.offsets == {("no", 0): offset}
    assert_warning(warned(), 4, warning)


def test_a_time_of_day_is_no_offset():
    with pytest.raises(ValueError, match="'12:30' is not a valid offset"):
        parse_offsets("# Offsets\n- {topic: a, partition: 0, offset: 12:30}", "g")


def test_a_repeated_key_among_offsets_in_json_is_noted():
    found = parse_offsets('{"topic": "a", "partition": 0, "offset": 1, "offset": 2}', "g")
    assert found.offsets == {("a", 0): 2}
    assert found.notes == ["skipped offset: 1, because its entry sets the key again"]


# The settings of nodes and clients. KEY stands for a setting whose value is a text.

READERS = {
    "broker.rack": lambda path: load_config(path, {}, {}).config.rack,
    "client.rack": lambda path: read_properties_file(path)["client.rack"],
}


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(
    ("form", "typed", "value", "warning"),
    [
        ("properties", "KEY = a b ", "a b", ""),
        ("properties", "KEY=010", "010", ""),
        ("properties", f"KEY{NBSP}={NBSP}a{NBSP}", "a", ""),
        ("properties", "KEY=a#1", "a#1", ""),
        ("properties", r"KEY=a \#1", "a #1", ""),
        ("properties", "KEY=a # west", "a # west", "a comment"),
        ("properties", "KEY=a // west", "a // west", "a comment"),
        ("properties", 'KEY="a"', '"a"', "quotes"),
        ("properties", "KEY='a'", "'a'", "quotes"),
        ("properties", f"KEY={LEFT}a{RIGHT}", f"{LEFT}a{RIGHT}", "curly quotes"),
        ("properties", "KEY=a\u200b", "a\u200b", "zero width space"),
        ("properties", "KEY=C:\\\nlog.level=info", "C:log.level=info", "a backslash at its end"),
        ("toml", 'KEY = "a" # west', "a", ""),
        ("toml", r"KEY = 'C:\temp'", r"C:\temp", ""),
        ("toml", r'KEY = "C:\temp"', "C:\temp", "control character"),
        ("toml", f'KEY = "{LEFT}a{RIGHT}"', f"{LEFT}a{RIGHT}", "curly quotes"),
        ("toml", f'KEY = "a{NBSP}"', f"a{NBSP}", "no-break space"),
    ],
)
def test_a_setting_keeps_its_meaning_and_a_mistake_gets_a_warning(
    key, form, typed, value, warning, saved, warned
):
    assert READERS[key](saved(f"f.{form}", f"# Settings\n{typed.replace('KEY', key)}\n")) == value
    assert_warning(warned(), 2, warning)


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(
    ("form", "typed"), [("properties", "KEY=a\nKEY=b"), ("toml", "KEY = 'a'\n'KEY' = 'b'")]
)
def test_the_last_of_two_values_applies_with_a_warning(key, form, typed, saved, warned):
    assert READERS[key](saved(f"f.{form}", typed.replace("KEY", key))) == "b"
    assert_warning(warned(), 2, f"{key} is also set in line 1")


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(
    ("form", "typed", "cause"),
    [
        ("properties", "; KEY is the zone", "a comment begins with #"),
        ("properties", "[section]", "not key=value"),
        ("properties", "\ufeffKEY=a", "invisible character"),
        ("toml", "KEY = 30d", "needs quotes"),
        ("toml", "```", "Markdown"),
        ("toml", "KEY = no", "needs quotes"),
        ("toml", "KEY = 010", "leading zero"),
        ("toml", f"KEY = {LEFT}a{RIGHT}", "curly quotes"),
        ("toml", 'KEY = ""a""', "doubled quotes"),
        ("toml", f"KEY ={NBSP}'a'", "no-break space"),
        ("toml", f"KEY = {DASH}1", "en dash"),
        ("toml", r'KEY = "C:\data"', "backslash"),
    ],
)
def test_an_invalid_line_of_settings_is_reported(key, form, typed, cause, saved):
    with pytest.raises((UsageError, ConfigError), match="line 2") as raised:
        READERS[key](saved(f"f.{form}", f"# Settings\n{typed.replace('KEY', key)}"))
    assert cause in str(raised.value)


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize(("form", "line"), [("properties", "KEY=é"), ("toml", 'KEY = "é"')])
def test_settings_are_read_in_every_encoding(key, encoding, form, line, saved, warned):
    text = f"# Settings\r\n\t{line.replace('KEY', key)}\r\n"
    assert READERS[key](saved(f"f.{form}", text, encoding)) == "é"
    assert not warned()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("f.properties", "\nlog.retention.ms=12:00:00"),
        ("f.properties", "\nlog.retension.ms=1"),
        ("f.toml", "[log]\nretention.ms = 12:00:00"),
    ],
)
def test_an_invalid_setting_of_a_node_is_reported_with_its_line(name, text, saved):
    with pytest.raises(ConfigError, match=f"{name}, line 2"):
        load_config(saved(name, text), {}, {})


def test_a_client_is_warned_about_a_synonym_and_a_respelled_password(saved, warned):
    found = read_properties_file(saved("f.toml", "linger.ms = 1\nlinger_ms = 2\npassword = 1.10"))
    assert found["password"] == "1.1"
    assert_warning(warned(), 2, "linger_ms is also set in line 1")
    assert_warning(warned(), 3, "read as a number")


# Environment files reach the program as variables, after systemd or Docker has read them.


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        ('"hunter2"', "quotes"),
        (f"{LEFT}hunter2{RIGHT}", "curly quotes"),
        ("hunter2 # west", "a comment"),
        ("hunter2\r", "a carriage return"),
        ("hunter2 ", "a space"),
    ],
)
def test_a_variable_keeps_its_meaning_and_a_mistake_gets_a_warning(value, cause, warned):
    assert load_config(None, {"MILLSTREAM_BROKER__RACK": value}, {}).config.rack == value
    assert credentials.from_environment({"MILLSTREAM_PASSWORD": value}) == {"password": value}
    for name in ("MILLSTREAM_BROKER__RACK", "MILLSTREAM_PASSWORD"):
        assert f"{name}: the value has {cause}" in warned()
    assert "hunter2" not in warned()


def test_two_variables_for_one_setting_cause_a_warning(warned):
    load_config(None, {"MILLSTREAM_NODE__ID": "1", "MILLSTREAM_NODE_ID": "2"}, {})
    assert "another variable also sets node.id" in warned()


# Secrets. Each function returns True if a file holds a secret.

SECRET_READERS = {
    "token": lambda path, secret: TokenFile(path).current().header == f"Bearer {secret}",
    "node": lambda path, secret: (
        admin_token_hash(SimpleNamespace(admin_token_file=path)) == hash_of(secret)
    ),
    "password": lambda path, secret: obtain_password(path, False) == secret,
    "destination": lambda path, secret: read_secret(Path(path)) == secret,
}


@pytest.mark.parametrize("kind", SECRET_READERS)
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_secret_is_read_in_every_encoding(kind, encoding, saved, warned):
    assert SECRET_READERS[kind](saved("f", f"{SECRET}\r\n", encoding), SECRET)
    assert not warned()


@pytest.mark.parametrize("kind", SECRET_READERS)
def test_a_quoted_secret_keeps_its_quotes_with_one_warning_that_hides_it(kind, saved, warned):
    for _ in range(2):
        assert SECRET_READERS[kind](saved("f", f'"{SECRET}"\n'), f'"{SECRET}"')
    assert warned().count("the value has quotes") == 1
    assert SECRET not in warned()


def test_a_token_with_a_comment_is_rejected_with_the_cause(saved, warned):
    with pytest.raises(InvalidConfigError, match="one token"):
        TokenFile(saved("f", f"{SECRET} # for CI")).start(print)
    assert "a comment" in warned()


# Other files.


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_sql_templates_and_aws_profiles_are_read_in_every_encoding(encoding, saved):
    path = saved("f", "[default]\r\nregion = é\r\n", encoding)
    assert _read_sql(None, path) == read_body(Path(path)) + "\n" == "[default]\nregion = é\n"
    assert bucket_options._profile({"AWS_CONFIG_FILE": path}) == {"REGION": "é"}


def test_the_mistakes_in_an_aws_profile_are_named_without_its_secrets(saved, warned):
    bucket_options._profile({"AWS_CONFIG_FILE": saved("f", '[default]\nregion = "eu"')})
    assert "region of [default]: the value has quotes" in warned()
    with pytest.raises(bucket_options.StoreError, match=r"line 2 is not key = value$"):
        bucket_options._profile({"AWS_CONFIG_FILE": saved("f", f"[default]\n{SECRET}")})
