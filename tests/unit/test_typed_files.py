"""Each kind of file that users write, with the mistakes that they make. A mistake gives the
intended result, or a message that names its cause."""

from functools import reduce
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from millstream import InvalidConfigError
from millstream._client.credential_sources import TokenFile
from millstream_server.archive.store import bucket_options
from millstream_server.cli.commands.alerts.destination_options import read_body, read_secret
from millstream_server.cli.commands.alerts.rule_file import DeclaredRule
from millstream_server.cli.commands.declarative.declaration import parse_declaration
from millstream_server.cli.commands.groups.offset_file import parse_offsets
from millstream_server.cli.commands.schemas.schema_file import read_schema
from millstream_server.cli.commands.security.users import obtain_password
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.properties import read_properties_file
from millstream_server.cli.invocation.yaml_file import parse_yaml
from millstream_server.cli.invocation.yaml_output import yaml_text
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.files.secret_files import admin_token_hash
from millstream_server.security.authentication.tokens import hash_of
from millstream_server.sql.command import _read_sql

SECRET = "0123456789abcdef" * 2
ENCODINGS = ["utf-8", "utf-8-sig"]
OTHER_ENCODINGS = ["utf-16", "utf-16-le", "cp1252"]


@pytest.fixture
def saved(tmp_path):
    def saved(name, text, encoding="utf-8"):
        (tmp_path / name).write_bytes(text.encode(encoding))
        return str(tmp_path / name)

    return saved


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
    ("entry", "typed", "value"),
    [
        ("setting", "retention.ms: 010", "010"),
        ("setting", "retention.ms: 12:00:00", "12:00:00"),
        ("setting", "retention.ms: 30d  # a month", "30d"),
        ("topic", "partitions: 10", 10),
        ("topic", 'partitions: "3"', 3),
        ("topic", "partitions: 1e3", 1000),
        ("rule", "silence: True", True),
        ("rule", "lag: null", None),
        *(
            ("rule", f"query: {text}", text)
            for text in ("500", "010", "1.10", "no", "true", "12:00:00", "2026-01-05", "=")
        ),
        ("rule", "query: order#123\n#comment", "order#123"),
        ("rule", "query: 'order #123' #comment", "order #123"),
        *(("rule", f"query: order {end}", "order") for end in ("# note", "## note", "#")),
        ("rule", "to: [007, on]", ("007", "on")),
        ("rule", "query: '\"timed out\"'", '"timed out"'),
        ("rule", r'description: "\ud83d\ude00"', "\U0001f600"),
        ("label", "page: true", "true"),
        ("label", "on: yes", "yes"),
        ("label", "version: 1.10", "1.10"),
        ("parser", "levels: {010: info, 3: warn}", {"010": "info", "3": "warn"}),
        ("parser", r"regex: '\bid\b'", r"\bid\b"),
        ("dashboard", "filter: 404", "404"),
    ],
)
def test_a_yaml_value_is_read_as_the_type_of_its_key(entry, typed, value):
    assert declared(entry, typed) == value


@pytest.mark.parametrize(
    ("entry", "typed", "cause"),
    [
        ("setting", "retention.ms:", "got `null`.*write a value"),
        ("setting", "retention.ms=30d", "Expected `object`"),
        ("topic", "partitions: 010", r"topics\[0\].partitions.*without leading zeros"),
        ("topic", "partitions: 12:00:00", "a whole number"),
        ("topic", "partitions: 1,000", "separators"),
        ("topic", "\tpartitions: 3", "line 5: .*not tabs"),
        ("topic", "partitions: 3\t# three", "line 5: .*not tabs"),
        ("topic", "\xa0partitions: 3", r"unknown field `\\xa0partitions`"),
        ("topic", "partition: 3", "the valid keys are name, partitions"),
        ("topic", "name: u", "line 5: duplicate key `name`$"),
        ("topic", "settings: {{ settings }}", "line 5: a key must be a text"),
        ("topic", "partitions: 3\x1b", "not allowed"),
        ("rule", "abov: 3", r"`\$.alerts.rules\[0\]`; the valid keys are name, topics"),
        ("rule", "silence: yes", "true or false"),
        ("rule", "query: null", "got `null`"),
        ("rule", 'query: "timed out" level=error', "line 5: .*single quotes"),
        ("rule", 'query: "timed out', "quoted scalar in line 5"),
        ("rule", "query: error: disk full", "line 5: .*single quotes"),
        ("policy", "where: order #123", "line 5: # ends the value; .*single quotes"),
        ("parser", r"regex: order #(?P<id>\d+)", "line 5: # ends the value"),
        ("rule", "query: *timeout", "line 5: .*single quotes"),
        ("parser", r'regex: "\d+"', "line 5: .*single quotes"),
        ("parser", r'regex: "\bid\b"', "line 5: .*backspace; use single quotes$"),
        ("policy", r'regexes: ["\bid\b"]', "line 5: .*backspace"),
        ("rule", r'query: "\U99999999"', "invalid .U escape"),
    ],
)
def test_an_invalid_yaml_value_is_reported_with_its_cause(entry, typed, cause):
    with pytest.raises(UsageError, match=cause):
        declared(entry, typed)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("topics:\n- name: é".encode("cp1252"), "f is not UTF-8"),
        ("topics: []".encode("utf-16-le"), "f is not UTF-8"),
        (b"topics: []\n---\nusers: []", "line 2: expected a single document"),
        ("topics:\n- name:\xa0a\n  partitions: 1".encode(), "line 2 has a no-break space"),
        (b"topics: &a [*a]", "Expected `object`"),
        (b"topics: [{<<: {name: a, name: b}}]", "duplicate key"),
        (b"topics: [{<<: {partitions: 1}, name: a, name: b}]", "duplicate key"),
        (b"%YAML 1.3\n---\ntopics: []", "unknown version"),
        (b"# nothing", "f is empty"),
    ],
)
def test_a_yaml_file_with_a_wrong_structure_names_the_cause(content, message):
    with pytest.raises(UsageError, match=message):
        parse_declaration(content, "f")


@pytest.mark.parametrize(
    "typed",
    ["url: *S", "url: !S", "url: !S!x", "url:S", "url: S, url: S", "url: 'S", "headers: S", "S: x"],
)
def test_an_error_in_yaml_does_not_quote_a_secret(typed):
    text = f"alerts: {{destinations: [{{name: d, {typed.replace('S', SECRET * 2)} }}]}}"
    with pytest.raises(UsageError) as raised:
        parse_declaration(text.encode(), "f")
    assert SECRET not in raised.value.message


def test_a_threshold_is_a_decimal_number():
    def threshold(typed):
        return (
            parse_yaml(b"name: r\ntopics: t\nabove: " + typed, "f", DeclaredRule).resolved().above
        )

    assert list(map(threshold, [b"010", b"1e3", b"0.5", b"1_000"])) == [10, 1000, 0.5, 1000]
    for typed in (b"1,5", b"12:00:00", b"sNaN"):
        with pytest.raises(UsageError, match="above must be a number"):
            threshold(typed)


@pytest.mark.parametrize(
    ("key", "typed", "stored"),
    [
        ("retention.ms", "010", "10"),
        ("retention.ms", "1_000", "1000"),
        ("retention.ms", "6.048e+08", "604800000"),
        ("retention.ms", "9223372036854775807", "9223372036854775807"),
        ("retention.ms", "1h", "3600000"),
        ("min.cleanable.dirty.ratio", "0.10", "0.1"),
        ("min.cleanable.dirty.ratio", "1.0", "1.0"),
        ("preallocate", "True", "true"),
        ("dead.letter.sources", "'2026_01'", "2026_01"),
        ("retention.queues", "'007'", "007"),
        ("retention.dead.letter.queues", "'True'", "True"),
    ],
)
def test_a_topic_setting_is_compared_in_its_stored_form(key, typed, stored):
    text = f"topics: [{{name: t, settings: {{{key}: {typed}}}}}]"
    (topic,) = parse_declaration(text.encode(), "f").topics
    assert topic.missing_settings(None) == {key: stored}


@pytest.mark.parametrize("encoding", [*ENCODINGS, "utf-16"])
def test_yaml_with_anchors_is_read(encoding):
    text = (
        "topics:\r\n- &a {name: a, partitions: 2}\r\n- &b {<<: *a, name: b}\r\n- {<<: *b, name: c}"
    )
    topics = parse_declaration(text.encode(encoding), "f").topics
    assert [(one.name, one.partitions) for one in topics] == [("a", 2), ("b", 2), ("c", 2)]


def test_json_may_be_indented_with_tabs():
    text = b'{\n\t"dashboards": [{"name": "d", "filter": "timed out"}]\n}'
    assert parse_declaration(text, "f").dashboards[0].filter == "timed out"


def test_written_yaml_means_the_same_in_both_versions():
    texts = ["no", "12:30", "010", "1e3", "null", "", "2026-01-05", "a\nb", "é\x1b", "a b " * 99]
    document = {"z": texts, "a": []}
    text = yaml_text(document)
    assert text.startswith("z:\n- 'no'\n")
    assert yaml.safe_load(text) == parse_yaml(text.encode(), "f", dict) == document


# Offsets. The forms of spreadsheets are tested with their parser.


def test_an_offset_in_yaml_is_read_as_intended():
    found = parse_offsets("- topic: no\n  partition: 0\n  offset: 010", "g")
    assert found.offsets == {("no", 0): 10}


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
    ("form", "typed", "value"),
    [
        ("properties", "KEY = a b ", "a b"),
        ("properties", "KEY=010", "010"),
        ("properties", "KEY=12:00:00", "12:00:00"),
        ("properties", "KEY=a#1", "a#1"),
        ("properties", r"KEY=C:\temp", r"C:\temp"),
        ("toml", 'KEY = "a" # west', "a"),
        ("toml", r"KEY = 'C:\temp'", r"C:\temp"),
    ],
)
def test_a_setting_is_read_as_written(key, form, typed, value, saved):
    assert READERS[key](saved(f"f.{form}", f"# Settings\n{typed.replace('KEY', key)}\n")) == value


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(
    ("form", "typed"), [("properties", "KEY=a\nKEY=b"), ("toml", "KEY = 'a'\n'KEY' = 'b'")]
)
def test_the_last_of_two_values_applies_with_a_warning(key, form, typed, saved, caplog):
    assert READERS[key](saved(f"f.{form}", typed.replace("KEY", key))) == "b"
    assert f"{key} is set more than once" in caplog.text


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(
    ("form", "typed", "cause"),
    [
        ("properties", "; KEY is the zone", "a comment with #"),
        ("properties", "[section]", "key=value"),
        ("properties", SECRET, "key=value"),
        ("toml", f"KEY = x{SECRET}", "quotes"),
        ("toml", "KEY =\xa0'a'", "no-break space"),
        ("toml", "KEY = 010", "leading zero"),
        ("toml", "KEY = \u201ca\u201d", "straight quotes"),
    ],
)
def test_an_invalid_line_of_settings_is_reported_without_its_text(key, form, typed, cause, saved):
    with pytest.raises((UsageError, ConfigError), match="line 2") as raised:
        READERS[key](saved(f"f.{form}", f"# Settings\n{typed.replace('KEY', key)}\n"))
    assert cause in str(raised.value)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize("key", READERS)
@pytest.mark.parametrize(("form", "line"), [("properties", "KEY=é"), ("toml", 'KEY = "é"')])
def test_settings_must_be_utf_8(key, form, line, saved):
    text = f"# Settings\r\n\t{line.replace('KEY', key)}\r\n"
    for encoding in ENCODINGS:
        assert READERS[key](saved(f"f.{form}", text, encoding)) == "é"
    for encoding in OTHER_ENCODINGS:
        with pytest.raises((UsageError, ConfigError), match=f"f.{form}.*not UTF-8"):
            READERS[key](saved(f"f.{form}", text, encoding))


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("f.properties", "a.b=\\\n", "f.properties, line 1: unknown key"),
        ("f.properties", "node.id=\\\n1\nlog.retention.ms=12:00:00", "line 3.*a duration"),
        ("f.toml", "[log]\nretention.ms = 12:00:00", "log.retention.ms = .*f.toml"),
    ],
)
def test_an_invalid_setting_of_a_node_is_reported_with_its_place(name, text, message, saved):
    with pytest.raises(ConfigError, match=message):
        load_config(saved(name, text), {}, {})


def test_a_client_is_warned_about_a_synonym_and_keeps_a_password_that_is_a_number(saved, caplog):
    found = read_properties_file(saved("f.toml", "linger.ms = 1\nlinger_ms = 2\npassword = 1.10"))
    assert found["password"] == "1.10"
    assert "linger_ms is set more than once" in caplog.text


def test_quotes_in_properties_stay_with_a_warning_that_hides_the_value(saved, caplog):
    path = saved("f.properties", f'password="{SECRET}"')
    assert read_properties_file(path) == {"password": f'"{SECRET}"'}
    assert caplog.messages == [f"warning: {path}, line 1: the quotes are part of the value"]


def test_a_comment_after_a_property_stays_with_a_warning(saved, caplog):
    assert read_properties_file(saved("f.properties", "group.id=a # b")) == {"group.id": "a # b"}
    assert "line 1: the comment is part of the value" in caplog.text


@pytest.mark.parametrize("typed", ["0x1234", "12_34", "+1234", "1234-01-05T01:02:03"])
def test_a_password_that_toml_would_respell_is_rejected(typed, saved):
    with pytest.raises(UsageError, match=r"f\.toml: put the value of password in quotes$"):
        read_properties_file(saved("f.toml", f"password = {typed}"))
    assert read_properties_file(saved("f.toml", "password = 1234 # CI")) == {"password": "1234"}


def test_two_variables_for_one_setting_cause_a_warning(caplog):
    load_config(None, {"MILLSTREAM_NODE__ID": "1", "MILLSTREAM_NODE_ID": "2"}, {})
    assert "MILLSTREAM_NODE_ID: node.id is set more than once" in caplog.text


# Secrets.


def header_of(file):
    file.start(print)
    return file.current().header


# Each function returns True if a file holds a secret.
SECRET_READERS = {
    "token": lambda path, secret: header_of(TokenFile(path)) == f"Bearer {secret}",
    "node": lambda path, secret: (
        admin_token_hash(SimpleNamespace(admin_token_file=path)) == hash_of(secret)
    ),
    "password": lambda path, secret: obtain_password(path, False) == secret,
    "destination": lambda path, secret: read_secret(Path(path)) == secret,
}


@pytest.mark.parametrize("kind", SECRET_READERS)
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_secret_is_read_without_its_mark_and_line_ending(kind, encoding, saved):
    assert SECRET_READERS[kind](saved("f", f"{SECRET}\r\n", encoding), SECRET)


@pytest.mark.parametrize("kind", SECRET_READERS)
@pytest.mark.parametrize("encoding", OTHER_ENCODINGS)
def test_a_secret_in_another_encoding_is_rejected_and_not_quoted(kind, encoding, saved):
    path = saved("f", f"{SECRET}é", encoding)
    with pytest.raises(Exception, match="not UTF-8") as raised:
        SECRET_READERS[kind](path, SECRET)
    assert SECRET not in str(raised.value)


def test_a_token_with_a_comment_is_rejected(saved):
    with pytest.raises(InvalidConfigError, match="one token"):
        TokenFile(saved("f", f"{SECRET} # for CI")).start(print)


# Other files.


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_sql_templates_and_aws_profiles_may_have_a_mark(encoding, saved):
    path = saved("f", "[default]\r\nregion = é\r\n", encoding)
    assert _read_sql(None, path) == read_body(Path(path)) + "\n" == "[default]\nregion = é\n"
    assert bucket_options._profile({"AWS_CONFIG_FILE": path}) == {"REGION": "é"}


def test_a_schema_in_another_encoding_is_rejected(saved):
    with pytest.raises(CommandError, match=r"f\.avsc: it is not UTF-8"):
        read_schema(saved("f.avsc", '"string"', "utf-16"))


def test_an_invalid_aws_profile_is_reported_without_its_secrets(saved):
    with pytest.raises(bucket_options.StoreError, match=r"line 2 is not key = value$"):
        bucket_options._profile({"AWS_CONFIG_FILE": saved("f", f"[default]\n{SECRET}")})
