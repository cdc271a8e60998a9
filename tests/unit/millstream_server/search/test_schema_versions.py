"""A search warns when it names a field that differs between the versions of a schema."""

import re

import pytest

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.schemas.decoding.registry import KnownSchemas
from millstream_server.search import tasks
from millstream_server.search.language.parser import parse_query
from millstream_server.search.logql.calls.label_uses import LabelUses
from millstream_server.search.logql.syntax.parser import parse as parse_logql
from millstream_server.search.logql.syntax.selections import selections_in
from millstream_server.search.schema_versions.advice import FieldUses
from millstream_server.search.schema_versions.checks import SchemaVersionChecks
from tests.fakes.events import Events, text_of
from tests.fakes.schema_sources import field, record

OLD = record("E", field("amount", "int"), field("mail", "string"))
NEW = record(
    "E",
    field("total", "long", aliases=["amount"]),
    field("email", "string", aliases=["mail"]),
    field("cur", ["string", "null"], default="USD"),
    field("note", ["null", "string"], default=None),
    field("tags", {"type": "array", "items": "string"}, default=[]),
    field("fee", "int", default=0),
)
#: Records as a search reads them, and as a reader with the new schema does.
STORED = [
    {"amount": 10, "mail": "ann"},
    {"amount": 1, "mail": "bob"},
    {"total": 5, "email": "ann", "cur": "USD", "fee": 0},
    {"total": 7, "email": "bob", "cur": "EUR", "fee": 2},
    {"total": 2, "email": "", "cur": None, "fee": 0},
]
RESOLVED = [
    {"total": 10, "email": "ann", "cur": "USD", "fee": 0},
    {"total": 1, "email": "bob", "cur": "USD", "fee": 0},
    *STORED[2:],
]


class Subject:
    """The versions of one subject, and a worker in this process."""

    def __init__(self, kind, *schemas, name="evo-value"):
        events = Events()
        versions = [{"id": events.add(kind, schema).id} for schema in schemas]
        change = ChangeSchemas(revision=99, subjects=[{"name": name, "versions": versions}])
        self._registry = events.registry.changed(change)
        for schema in self._registry.schemas.values():
            schema.first_subject = name
        self._checks = SchemaVersionChecks(self._run)
        #: The schemas that scans have reported.
        self.used = set()
        self.task_count = 0
        self.error = None

    async def _run(self, task):
        self.task_count += 1
        if self.error:
            raise self.error
        task.schema_registry = self._registry.encoded
        return tasks.run_task(task)

    async def warnings(self, *uses, topic="evo", is_strict=False, **options):
        check = self._checks.strict_warnings if is_strict else self._checks.warnings
        return await check(self._registry, {topic: self.used}, FieldUses(*uses, **options))

    async def in_logql(self, text):
        [selection] = selections_in(parse_logql(text))
        return await self._checks.warnings(self._registry, {"evo": ()}, LabelUses(selection))

    def keep_only(self, *ids, name="evo-value"):
        """Delete the other versions permanently."""
        subjects = [{"name": name, "versions": [{"id": each} for each in ids]}]
        self._registry = self._registry.changed(ChangeSchemas(revision=100, subjects=subjects))

    async def covering(self, query):
        """Return the query that the only warning suggests, which causes no warning itself."""
        [warning] = await self.warnings(query)
        suggested = re.search("write `(.*)`", warning)[1]
        assert await self.warnings(suggested) == []
        return suggested


@pytest.fixture(autouse=True)
def _new_worker(monkeypatch):
    monkeypatch.setattr(tasks, "_KNOWN_SCHEMAS", KnownSchemas())


def matches(query, values):
    term = parse_query(query)
    return [term.matches(ParsedLine("", None, text_of(one), (), is_event=True)) for one in values]


@pytest.mark.parametrize(
    "query",
    [
        *("email=ann", "email!=ann", "NOT email=ann", '"email" = "ann"', "email in (ann, bob)"),
        *("email=*", "email~^a", "total>4", "NOT total>4", "email===ann"),
        *("cur=USD", "cur!=USD", "NOT cur=usd", "cur in (USD, EUR)", "fee=0", "fee<1"),
    ],
)
async def test_the_suggested_query_matches_the_records_that_a_new_reader_would(query):
    suggested = await Subject("AVRO", OLD, NEW).covering(query)
    assert matches(suggested, STORED) == matches(query, RESOLVED) != matches(query, STORED)


@pytest.mark.parametrize(
    "query",
    [
        *("cur=EUR", "cur!=EUR", "fee>0", "note=x", "note=null", "tags=a", "other=1", "ann"),
        *("mail=ann OR x=1 OR email=ann", "NOT (email=ann OR mail=ann)", "@offset=3", "NOT cur=*"),
    ],
)
async def test_a_query_that_reads_all_versions_correctly_gets_no_warning(query):
    assert await Subject("AVRO", OLD, NEW).warnings(query) == []


@pytest.mark.parametrize(
    "query",
    [
        *("mail=ann", "email=ann mail=ann", "email=ann OR mail=bob", "email!=ann OR mail!=ann"),
        *('{"email": "ann"}', "@partition=0 x (y OR email=ann)", "@written.email=ann"),
    ],
)
async def test_a_query_that_covers_only_some_versions_gets_a_warning(query):
    assert await Subject("AVRO", OLD, NEW).warnings(query)


async def test_groups_and_statistics_are_referred_to_both_names_or_to_sql():
    subject = Subject("AVRO", OLD, NEW)
    assert await subject.warnings("", [], ["sum(total)"]) == [
        "Some schema versions of `evo` have the field `total` under the name `amount`. "
        "`sum(total)` omits their records. Also compute `sum(amount)`, or use the topic's own "
        "table in `millstream sql`, which resolves the versions."
    ]
    by_email, by_currency, average = await subject.warnings("", ["email", "cur"], ["avg(fee)"])
    assert "Name `email` and `mail`, or use the topic's own table" in by_email
    assert "lack the field `cur`, and a search does not apply its default `USD`" in by_currency
    assert "`avg(fee)` omits their records" in average
    complete = ["sum(total)", "sum(amount)", "sum(fee)"]
    assert await subject.warnings("", ["email", "mail", "note"], complete) == []


async def test_renamed_fields_are_found_in_arrays_maps_and_unions_across_three_versions():
    def version(outer, inner, *added, **aliases):
        item = record("Item", field(inner, "string", aliases=aliases.get("of_inner", [])), *added)
        return record(
            "E",
            field(outer, {"type": "array", "items": item}, aliases=aliases.get("of_outer", [])),
            field("by", {"type": "map", "values": "Item"}),
            field("one", ["null", "int", "Item"]),
        )

    subject = Subject(
        "AVRO",
        version("o", "a"),
        version("o", "b", of_inner=["a"]),
        version("items", "c", field("n", "int", default=1), of_inner=["b"], of_outer=["o"]),
    )
    assert await subject.covering("items.c=x") == "(items.c=x OR o.b=x OR o.a=x)"
    assert await subject.covering("by.k.c=x") == "(by.k.c=x OR by.k.b=x OR by.k.a=x)"
    assert await subject.covering("one.a=x") == "(one.a=x OR one.c=x OR one.b=x)"
    values = [{"one": {"a": "x"}}, {"one": {"n": 1}}, {"one": {"n": 2}}, {"one": None}]
    assert matches(await subject.covering("one.n=1"), values) == [True, True, False, False]


async def test_protobuf_fields_are_matched_by_number_and_added_ones_have_a_zero():
    def version(fields, of_item):
        return f'syntax = "proto3"; message P {{ int32 id = 1; Item item = 9; {fields} }} ' + (
            f"message Item {{ {of_item} }}"
        )

    added = "int64 total = 2; int32 extra = 3; string email = 4; optional int32 rare = 5;"
    subject = Subject("PROTOBUF", version("int32 amount = 2;", ""), version(added, "int32 id = 1;"))
    assert await subject.covering("total=7") == "(total=7 OR amount=7)"
    assert await subject.covering("extra=0") == "(extra=0 OR NOT (extra=* OR extra=null))"
    assert await subject.warnings("item.id=0")
    assert await subject.warnings("id=0 extra=3 email=ann rare=0", [], ["sum(extra)"]) == []


async def test_a_json_schema_default_and_a_renamed_member_of_a_key_cause_warnings():
    added = {"type": "object", "properties": {"paid": {"type": "boolean", "default": True}}}
    assert await Subject("JSON", {"type": "object"}, added).covering("paid=true")
    tasks._KNOWN_SCHEMAS = KnownSchemas()
    keys = Subject("AVRO", OLD, NEW, name="evo-key")
    assert await keys.covering("@key.email=ann") == "(@key.email=ann OR @key.mail=ann)"
    assert await keys.warnings("email=ann") == []


async def test_the_warnings_of_an_erasure_do_not_repeat_its_values():
    subject = Subject("AVRO", OLD, NEW)
    warnings = await subject.warnings("email=ann OR email in (bob, eve)", hides_values=True)
    assert [text.partition("write ")[2] for text in warnings] == [
        "`(email=VALUE OR mail=VALUE)`",
        "`(email in (VALUES) OR mail in (VALUES))`",
    ]
    assert not re.search("ann|bob|eve", " ".join(warnings))


async def test_versions_are_compared_once_and_only_for_a_field_of_a_topic_with_several():
    single, evolved = Subject("AVRO", OLD), Subject("AVRO", OLD, NEW)
    await single.warnings("mail=ann")
    await evolved.warnings("mail=ann", topic="other")
    await evolved.warnings("ann")
    assert single.task_count == evolved.task_count == 0
    assert await evolved.warnings("mail=ann") != await evolved.warnings("total=1")
    assert evolved.task_count == 1


async def test_a_failed_comparison_warns_in_a_search_and_fails_an_erasure():
    subject = Subject("AVRO", OLD, NEW)
    subject.error = ServiceError(Reason.UNAVAILABLE, "the worker exited")
    [warning] = await subject.warnings("email=ann")
    assert re.search("could not be compared, .*: the worker exited$", warning)
    with pytest.raises(ServiceError):
        await subject.warnings("email=ann", is_strict=True)


@pytest.mark.parametrize("used_id", [1, 2])
async def test_a_subject_with_another_name_counts_once_a_record_has_one_of_its_versions(used_id):
    subject = Subject("AVRO", OLD, NEW, name="com.shop.E")
    assert await subject.warnings("email=ann @key.email=ann") == []
    subject.used = {(used_id, False)}
    assert await subject.covering("email=ann") == "(email=ann OR mail=ann)"
    assert await subject.warnings("@key.email=ann") == []
    subject.used = {(used_id, True)}
    assert await subject.covering("@key.email=ann") == "(@key.email=ann OR @key.mail=ann)"
    assert await subject.warnings("email=ann") == []


@pytest.mark.parametrize("kept", [(), (1,), (2,)])
async def test_a_permanently_deleted_version_counts_only_while_records_have_it(kept):
    subject = Subject("AVRO", OLD, NEW)
    subject.keep_only(*kept)
    subject.used = {(each, False) for each in kept}
    assert await subject.warnings("email=ann cur=USD") == []
    subject.used = {(2 if kept == (1,) else 1, False)}
    assert await subject.covering("email=ann") == "(email=ann OR mail=ann)"
    assert await subject.covering("cur=USD")


async def test_schemas_without_a_common_subject_are_compared_if_one_topic_has_both():
    subject = Subject("AVRO", OLD, NEW, name="")
    subject.keep_only(name="")
    subject.used = {(1, False), (2, False)}
    assert await subject.covering("email=ann") == "(email=ann OR mail=ann)"


async def test_a_topic_with_a_subject_ignores_the_other_subjects_of_its_schema():
    subject = Subject("AVRO", OLD, NEW, name="other-value")
    subject.keep_only(1)
    subject.used = {(1, False)}
    assert await subject.warnings("mail=ann") == []


@pytest.mark.parametrize(
    ("query", "advice"),
    [
        ('{a="b"} | json | email="ann"', "label `email`. Also read `mail`,"),
        ('{a="b"} | json | mail_extracted="ann"', "label `mail_extracted`. Also read `email`,"),
        ('{a="b"} | json who="email"', "label `who`. Also read `mail`,"),
        ('{a="b"} | json | line_format "{{.email}}"', "Also read `mail`,"),
        ('{a="b"} | json | cur="USD" and x="1"', "its default `USD`"),
        ('{a="b"} | json | x="1" or fee < 1', "its default `0`"),
        ('sum by (email) (rate({a="b"} | json [1m]))', "Also read `mail`,"),
        ('sum by (cur) (rate({a="b"} | json [1m]))', "its default `USD`"),
        ('sum_over_time({a="b"} | json | unwrap total [1m])', "Also read `amount`,"),
        ('{a="b"} | json', None),
        ('{a="b"} |= "email" | logfmt | email="ann"', None),
        ('{a="b"} | json | email="ann" or mail="ann"', None),
        ('{a="b"} | json a="email", b="mail"', None),
        ('{a="b"} | json | email_verified="true" | cur="EUR" | fee > 0', None),
        ('{a="b"} | json | cur="USD" or x="1" or cur=""', None),
        ('{a="b"} | json | label_format cur=`{{or .cur "USD"}}` | cur="USD"', None),
    ],
)
async def test_logql_warns_of_the_labels_that_some_versions_lack(query, advice):
    warnings = await Subject("AVRO", OLD, NEW).in_logql(query)
    assert [advice in text for text in warnings] == [True] * bool(advice)


async def test_logql_finds_the_labels_of_nested_fields_and_of_a_renamed_map():
    def version(inner, by, *aliases):
        user = record("U", field(inner, "string", aliases=aliases[:1]))
        tags = {"type": "map", "values": "string"}
        return record("E", field("user", user), field(by, tags, aliases=aliases[1:]))

    subject = Subject("AVRO", version("mail", "tags"), version("email", "marks", "mail", "tags"))
    of_user, of_map = await subject.in_logql('{a="b"} | json | user_email="a" | marks_k="b"')
    assert "Also read `user_mail`," in of_user
    assert "Also read `tags_k`," in of_map
