"""Edited tables of formats, and second copies of the server's modules that have such a table.

A copy stands for a broker of another release. It runs in the test's own process.
"""

import json
import sys
from importlib import import_module

import pytest
from msgspec import convert, to_builtins
from msgspec.structs import replace

import millstream_server
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.sealing.format_changes.definition import (
    DefaultLevel,
    KeyedDefinition,
    LevelName,
    LevelNumber,
    TableDefinition,
    TextDefinition,
    current_table,
)
from tests.fakes.escaped_lines import MUTATIONS
from tests.fakes.odd_lines import MISLEADING_REQUESTS, SAMPLE_TEXTS, Records, odd_lines
from tests.log_formats import WRAPPERS

_PACKAGES = ("logs", "sealing", "search")
_COPIED = tuple(f"millstream_server.{name}." for name in _PACKAGES)

BILLING = TextDefinition(
    "billing", r"billing\|(?P<level>[a-z]++)\|(?P<n>\d++)\|(?P<time>[^|]*+)\|", literal="billing|"
)
_TAG = TextDefinition("tag", r"@(?P<service>[a-z]++): ", is_wrapper=True)
_THREAD = TextDefinition("thread", r"\[(?P<time>[^\]]++)\] ~(?P<level>\w++)~")
_EDITED_LINES = (
    *MISLEADING_REQUESTS,
    "billing|error|7|2026-01-31T12:00:00.123456Z|no stock",
    "@shop: ERROR no stock",
    "~error~ no stock",
    "<27>Jan 31 12:00:00 web backup: success: 0 host=db",
    "2026-01-31 12:00:00,123 AUDIT no stock",
    "2026-01-31 12:00:00,123 FATAL no stock",
    "2026-01-31 12:00:00,123 (7) ERROR no stock",
    '{"s":"error","c":"shop","at":"2026-01-31T12:00:00.123456Z","note":"WARN x"}',
    '{"level":"info","message":"ERROR x=1 loglevel"}',
    '{"loglevel":"warn","line":"ERROR no stock","tag":1,"level":35}',
    '{"level":"\\u212arit","message":"n\\u0023033[m=4 msg=a"}',
    '{"message":"{\\"n\\u0023033[m\\":4}"}',
)


def modules_with(table, *names):
    """Import modules of the server again, so that their parser has another table."""
    packages = {name: import_module(f"millstream_server.{name}") for name in _PACKAGES}
    originals = _remove_copied_modules()
    try:
        _install(table)
        modules = [import_module(f"millstream_server.{name}") for name in names]
        _bind_late_import()
        return modules
    finally:
        _remove_copied_modules()
        sys.modules.update(originals)
        vars(millstream_server).update(packages)


def _bind_late_import():
    """Sealing imports the patterns on first use. A copy must then get their copy too."""
    cells = sys.modules.get("millstream_server.logs.derived_fields.derived_cells")
    if cells is None:
        return
    signatures = import_module("millstream_server.logs.patterns.bulk.line_signatures")
    pattern = cells._Derivation._pattern

    def with_copy(derivation):
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(sys.modules, signatures.__name__, signatures)
            return pattern(derivation)

    cells._Derivation._pattern = with_copy


def _remove_copied_modules():
    names = [name for name in sys.modules if f"{name}.".startswith(_COPIED)]
    return {name: sys.modules.pop(name) for name in names}


def _install(table):
    level_names, formats, rows = (
        import_module(f"millstream_server.logs.formats.{name}")
        for name in ("level_names", "table", "rows")
    )
    levels = list(dict.fromkeys(each.level for each in table.level_names))
    level_names.RANKS = {each.name: levels.index(each.level) for each in table.level_names}
    level_names.LEVELS = tuple((level,) for level in levels)
    shown = {"title": "", "samples": ()}
    formats.TEXT_FORMATS = [
        rows.TextFormat(
            name=row.name,
            pattern=row.pattern,
            literal=row.literal,
            is_wrapper=row.is_wrapper,
            names_sender=row.names_sender,
            quotes_request=row.quotes_request,
            decoded=row.decoded and rows.DecodedField(**to_builtins(row.decoded)),
            codes=rows.Codes(row.code_group, dict(row.code_levels), "%s")
            if row.code_group
            else None,
            **shown,
        )
        for row in table.text_formats
    ]
    numbers = {}
    for each in table.level_numbers:
        numbers.setdefault(each.key, {})[each.number] = each.level
    attributes = [
        {"numbers": numbers},
        *({"keys": each.keys, "default_level": each.level} for each in table.default_levels),
        *(_keyed_attributes(each, rows) for each in table.keyed_formats),
    ]
    formats.JSON_FORMATS = [
        rows.JsonFormat(name=f"json-{number}", **shown, **each)
        for number, each in enumerate(attributes)
    ]
    formats.ACCESS_FORMATS = [
        rows.AccessFormat(
            name=f"access-{number}",
            codes=rows.Codes(each.status_key, dict(each.code_levels), "%s"),
            markers=each.markers,
            request_keys=each.request_keys,
            method_keys=each.method_keys,
            time_keys=each.time_keys,
            fixed_level=each.fixed_level,
            **shown,
        )
        for number, each in enumerate(table.access_formats)
    ]
    formats.ALIASES = dict(table.aliases)
    formats.TEXT_FORMAT_START = ""
    copied = import_module("millstream_server.sealing.format_changes.definition").current_table()
    assert convert(to_builtins(copied), TableDefinition) == table


def _keyed_attributes(keyed, rows):
    codes = rows.Codes(keyed.code_key, dict(keyed.code_levels), "%s")
    return {
        "keys": keyed.keys,
        "is_wrapper": keyed.is_wrapper,
        "lifted": dict(keyed.lifted),
        "trace_key": keyed.trace_key,
        "codes": codes if keyed.code_key else None,
    }


def _added(part, item):
    return lambda table: replace(table, **{part: (item, *getattr(table, part))})


def _removed(part, **attributes):
    def edit(table):
        rows = getattr(table, part)
        kept = tuple(row for row in rows if replace(row, **attributes) != row)
        return replace(table, **{part: kept})

    return edit


def _altered(name, **attributes):
    """Each attribute is a function of its former value."""

    def edit(table):
        rows = tuple(
            replace(row, **{key: alter(getattr(row, key)) for key, alter in attributes.items()})
            if row.name == name
            else row
            for row in table.text_formats
        )
        return replace(table, text_formats=rows)

    return edit


def _moved_first(name):
    def edit(table):
        rows = sorted(table.text_formats, key=lambda row: row.name != name)
        return replace(table, text_formats=tuple(rows))

    return edit


def _aliased(field, alter):
    def edit(table):
        return replace(table, aliases=table.aliases | {field: alter(table.aliases.get(field, ()))})

    return edit


def _renamed_levels(edit_names):
    """The patterns list the names of the levels, so they change too."""

    def edit(table):
        edited = edit_names(table)
        old, new = ("|".join(each.name for each in one.level_names) for one in (table, edited))
        rows = tuple(
            replace(row, pattern=row.pattern.replace(old.upper(), new.upper()))
            for row in table.text_formats
        )
        return replace(edited, text_formats=rows)

    return edit


def _with_level_name(name, level):
    def edit(table):
        at = table.level_names.index(LevelName(level, level)) + 1
        names = (*table.level_names[:at], LevelName(name, level), *table.level_names[at:])
        return replace(table, level_names=names)

    return _renamed_levels(edit)


#: Each function returns a table that differs in one way.
EDITS = {
    "add a format": _added("text_formats", BILLING),
    "add a wrapper": _added("text_formats", _TAG),
    "add a format after a wrapper's time": _added("text_formats", _THREAD),
    "remove a format": _removed("text_formats", name="postgresql"),
    "remove a wrapper": _removed("text_formats", name="cri"),
    "reorder formats": _moved_first("time-first"),
    "alter a pattern": _altered(
        "time-first", pattern=lambda old: old.replace(r"\[?(?P<pid>\d++)\]?", r"\((?P<pid>\d++)\)")
    ),
    "rename a group": _altered("klog", pattern=lambda old: old.replace("<pid>", "<n>")),
    "alter codes": _altered("access", code_levels=lambda _: (("debug", r"\d+"),)),
    "unwrap a wrapper": _altered("rfc3164", is_wrapper=lambda _: False),
    "ignore a sender": _altered("rfc3164", names_sender=lambda _: False),
    "trust a request": _altered("access", quotes_request=lambda _: False),
    "rename a decoded field": _altered("rfc5424", decoded=lambda old: replace(old, name="n")),
    "add a JSON wrapper": _added("keyed_formats", KeyedDefinition(("line", "tag"), True)),
    "remove a JSON wrapper": _removed("keyed_formats", keys=("log", "stream")),
    "lift members": _added(
        "keyed_formats", KeyedDefinition(("s", "c"), lifted=(("level", ("s",)),))
    ),
    "remove lifted members": _removed("keyed_formats", keys=("@fields",)),
    "remove the codes of a JSON format": _removed("keyed_formats", code_key="level"),
    "add an alias": _aliased("level", lambda old: (*old, "loglevel")),
    "add an alias of the time": _aliased("time", lambda old: (*old, "at")),
    "add an alias of the message": _aliased("message", lambda old: ("note", *old)),
    "add an alias that a format implies": _aliased("logger", lambda old: (*old, "caller")),
    "remove aliases": _aliased("host", lambda _: ()),
    "reorder aliases": _aliased("level", lambda old: old[::-1]),
    "add a level name": _with_level_name("audit", "notice"),
    "add a level name with k": _with_level_name("krit", "critical"),
    "remove a level name": _renamed_levels(_removed("level_names", name="fatal")),
    "remove a level number": _removed("level_numbers", key="PRIORITY"),
    "add a level number": lambda table: replace(
        table, level_numbers=(*table.level_numbers, LevelNumber("tag", "1", "error"))
    ),
    "add a default level": _added("default_levels", DefaultLevel(("note",), "debug")),
}


def edited_table(*names):
    table = current_table()
    for name in names:
        table = EDITS[name](table)
    return table


def lines_for_edits(random, odd_count):
    """Return lines of every format and of every edit, also wrapped and escaped, and odd lines."""
    texts = [*SAMPLE_TEXTS, *_EDITED_LINES, json.dumps({"lvl": "warn", "severity": "error"})]
    texts += [WRAPPERS["docker"](text) for text in _EDITED_LINES]
    for text in [*texts, *_EDITED_LINES]:
        mutated = random.choice(list(MUTATIONS.values()))(random, text)
        texts.append(random.choice(list(WRAPPERS.values()))(random.choice((text, mutated))))
    values = [text.encode() for text in texts]
    labels = [{"level": "audit"}, {"loglevel": "error"}, {"app": "shop"}]
    headers = [*(PushedStream(each).headers(7) for each in labels), *[()] * 9]
    records = Records(values, random.choices(headers, k=len(values)))
    for _ in range(odd_count // 10):
        odd = odd_lines(random, 10)
        records.values.extend(odd.values)
        records.headers.extend(odd.headers)
    return records
