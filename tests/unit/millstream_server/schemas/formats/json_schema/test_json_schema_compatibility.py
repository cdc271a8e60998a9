"""Which changes of a JSON Schema are compatible, and how a refusal explains itself."""

from datetime import datetime
from decimal import Decimal
from typing import Annotated, Literal

import pytest
import re2
from pydantic import ConfigDict, Field, create_model

from millstream_server.schemas.formats import steps
from millstream_server.schemas.formats.json_schema import incompatibilities
from tests.fakes.schema_sources import source

TEXT, INTEGER, NUMBER = {"type": "string"}, {"type": "integer"}, {"type": "number"}
V4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
V7 = {"$schema": "http://json-schema.org/draft-07/schema#"}
V2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
#: Nothing but its being unchanged proves this subschema compatible.
OPAQUE = {
    "oneOf": [{"pattern": "(a+)+$"}, {"contains": TEXT}],
    "not": {"pattern": "b"},
    "if": {"pattern": "c"},
    "then": {"pattern": "d"},
    "patternProperties": {"(a+)+$": TEXT},
}


def open_object(*required, **properties):
    return {"type": "object", "properties": properties, "required": list(required)}


def closed(*required, **properties):
    return open_object(*required, **properties) | {"additionalProperties": False}


def array(**keywords):
    return {"type": "array", **keywords}


def variant(name, **properties):
    return open_object("kind", kind={"const": name}, **properties)


def reasons(reader, writer):
    found = incompatibilities(source(reader), source(writer))
    return [f"{one.path}: {one.reason}" for one in found]


@pytest.mark.parametrize(
    ("wide", "narrow", "words"),
    [
        (True, False, "rejects"),
        (NUMBER, INTEGER, "rejects: number"),
        ({"type": ["string", "null", "array"]}, TEXT, "rejects: null, array"),
        ({"anyOf": [NUMBER, TEXT]}, {"type": ["integer", "string"]}, "rejects: number"),
        ({"enum": ["a", 1, True]}, {"const": 1.0}, 'lacks: "a", true'),
        (TEXT | {"maxLength": 2}, {"enum": ["a", "bc"]}, "enum or const"),
        ({"enum": [1, 2, 3]}, INTEGER | {"minimum": 1, "exclusiveMaximum": 3}, "exclusiveMaximum"),
        (closed(a=INTEGER), {"const": {"a": 1}}, "enum or const"),
        (NUMBER | {"minimum": 0}, NUMBER | {"exclusiveMinimum": 0}, '"exclusiveMinimum": 0'),
        (NUMBER | {"maximum": 1}, V4 | NUMBER | {"maximum": 1, "exclusiveMaximum": True}, "Maxim"),
        (NUMBER | {"multipleOf": 0.1}, NUMBER | {"multipleOf": 0.3}, '"multipleOf": 0.3'),
        (TEXT, TEXT | {"minLength": 1}, '"minLength": 1'),
        (TEXT, TEXT | {"format": "date"}, '"format": "date"'),
        (TEXT, TEXT | {"pattern": "a+"}, 'cannot decide whether "pattern"'),
        (array(), array(uniqueItems=True), "uniqueItems"),
        (array(items=NUMBER), array(items=INTEGER), "$[]: "),
        (array(prefixItems=[TEXT, NUMBER]), array(prefixItems=[TEXT, INTEGER]), "$[1]: "),
        (array(maxItems=1), V7 | array(items=[TEXT], additionalItems=False), "$[0]: "),
        (array(), array(contains=TEXT), 'cannot decide whether "contains"'),
        (open_object(a=TEXT), open_object("a", a=TEXT), "$.a: the reader's schema requires"),
        (closed(a=TEXT, b=TEXT), closed(a=TEXT), "$.b: the writer's schema allows this property"),
        (open_object(a=TEXT), open_object(a=TEXT, b=TEXT), '"additionalProperties": false'),
        (open_object(), closed(), "$.*: the writer's schema allows additional properties"),
        (closed(a=TEXT), V2020 | {"type": "object", "unevaluatedProperties": False}, "$.a: "),
        ({"additionalProperties": NUMBER}, {"additionalProperties": INTEGER}, "$.*: "),
        ({"patternProperties": {"a+": NUMBER}}, {"patternProperties": {"a+": INTEGER}}, "number"),
        (closed(a=TEXT) | {"patternProperties": {"^x-": INTEGER}}, closed(a=TEXT), "$.*: "),
        (open_object(), open_object() | {"patternProperties": {"a+": TEXT}}, "never runs"),
        ({}, {"dependencies": {"a": ["b"]}}, "$.b: the reader's schema requires this property tog"),
        ({}, {"dependentSchemas": {"a": {"required": ["b"]}}}, "cannot decide"),
        ({"propertyNames": {"maxLength": 3}}, {"propertyNames": {"maxLength": 2}}, "propertyNames"),
        ({"not": INTEGER}, {"not": NUMBER}, 'cannot decide whether "not"'),
        ({"if": NUMBER, "then": {"minimum": 0}}, {"if": NUMBER, "then": {"minimum": 1}}, '"if"'),
        (open_object(a=TEXT), {"allOf": [open_object(a=TEXT), {"required": ["a"]}]}, "requires"),
        ({"oneOf": [TEXT, NUMBER]}, {"oneOf": [INTEGER]}, "rejects"),
        ({"anyOf": [NUMBER, INTEGER]}, {"oneOf": [NUMBER, INTEGER]}, "only one branch"),
        (
            {"oneOf": [variant("a", x=TEXT), variant("b", x=NUMBER), variant("c")]},
            {"oneOf": [variant("b", x=INTEGER), variant("a", x=TEXT)]},
            "$.x: the writer's schema allows types that the reader's schema rejects: number",
        ),
    ],
)
def test_widening_is_accepted_and_narrowing_is_explained(wide, narrow, words):
    assert reasons(wide, narrow) == []
    assert words in "\n".join(reasons(narrow, wide))


def test_annotations_and_the_place_of_a_definition_never_matter():
    annotated = OPAQUE | {"title": "A", "default": 1, "examples": [2], "x-owner": "b"}
    moved = {"$ref": "#/$defs/a", "$defs": {"a": annotated}}
    assert reasons(moved, OPAQUE) == reasons(OPAQUE, moved) == []


def test_unchanged_keywords_are_accepted_beside_a_change():
    assert reasons(OPAQUE | {"maximum": 2}, OPAQUE | {"maximum": 1}) == []
    assert reasons(closed(a=OPAQUE, b=TEXT), closed(a=OPAQUE)) == []


def test_an_unchanged_reference_to_a_changed_dependency_is_a_change():
    def order(cents):
        return source(closed(total={"$ref": "money"}), {"money": closed(cents=cents)})

    (reason,) = incompatibilities(order(INTEGER), order(NUMBER))
    assert reason.path == "$.total.cents"


def test_a_change_far_below_an_undecidable_keyword_is_noticed():
    def nested(leaf):
        for _ in range(10):
            leaf = array(items=leaf)
        return {"contains": leaf}

    assert "cannot decide" in reasons(nested(TEXT), nested(INTEGER))[0]


def test_keywords_beside_a_reference_count_only_in_the_drafts_that_apply_them():
    plain = {"$ref": "#/definitions/a", "definitions": {"a": NUMBER}}
    bounded = plain | {"minimum": 0}
    assert reasons(V7 | bounded, V7 | plain) == []
    assert reasons(V2020 | bounded, V2020 | plain)
    assert reasons(bounded, plain)
    assert reasons(NUMBER | {"minimum": 0}, bounded)


def test_a_proof_that_rests_on_a_failed_assumption_is_discarded():
    def schema(leaf):
        a, b = {"$ref": "#/$defs/a"}, {"$ref": "#/$defs/b"}
        definitions = {"a": closed(b=b, leaf=leaf), "b": closed(a=a)}
        return closed(first={"anyOf": [a, {"type": "object"}]}, second=b) | {"$defs": definitions}

    (reason,) = reasons(schema(INTEGER), schema(NUMBER))
    assert reason.startswith("$.second.a.leaf: ")


def test_a_changed_subschema_with_unevaluated_properties_and_alternatives_is_refused():
    def schema(kind):
        return V2020 | {"allOf": [open_object(a=kind)], "unevaluatedProperties": False}

    assert reasons(schema(TEXT), schema(TEXT)) == []
    assert "cannot decide" in reasons(schema(NUMBER), schema(INTEGER))[0]


def test_unions_that_multiply_are_accepted_if_unchanged_and_else_refused(monkeypatch):
    monkeypatch.setattr(steps, "STEPS_MAX", 10_000)
    unions = [{"anyOf": [{"required": [f"a{n}"]}, {"required": [f"b{n}"]}]} for n in range(40)]
    assert reasons({"allOf": unions, "maximum": 2}, {"allOf": unions, "maximum": 1}) == []
    (reason,) = reasons({"required": ["c"]}, {"allOf": unions})
    assert "cannot decide" in reason


def test_a_change_at_the_end_of_a_long_chain_of_references_is_refused():
    def chain(leaf):
        definitions = {f"{n}": {"items": {"$ref": f"#/$defs/{n + 1}"}} for n in range(300)}
        return V7 | {"$ref": "#/$defs/0", "$defs": definitions | {"300": leaf}}

    assert "cannot decide" in reasons(chain(TEXT), chain(NUMBER))[0]


def test_pydantic_models_evolve():
    def model(name, **fields):
        return create_model(name, __config__=ConfigDict(extra="forbid"), **fields)

    def order(quantity=int, extra_payment=False, **fields):
        item = model("Item", price=Decimal, quantity=quantity)
        payment = model("Card", kind=Literal["card"]) | model("Cash", kind=Literal["cash"])
        if extra_payment:
            payment |= model("Gift", kind=Literal["gift"])
        return model(
            "Order",
            at=datetime,
            items=list[item] | None,
            payment=Annotated[payment, Field(discriminator="kind")],
            place=tuple[float, float],
            parent=("Order | None", None),
            **fields,
        ).model_json_schema()

    assert reasons(order(float, extra_payment=True, note=(str | None, None)), order()) == []
    (reason,) = reasons(order(), order(float))
    assert reason.startswith("Order.items[].quantity: ")
    (reason,) = reasons(order(note=str), order())
    assert reason.startswith("Order.note: the reader's schema requires")


@pytest.mark.slow
def test_a_large_one_of_can_gain_a_variant_unless_it_overlaps():
    variants = [variant(f"v{number}", x=TEXT) for number in range(300)]
    assert reasons({"oneOf": [variant("new"), *variants]}, {"oneOf": variants}) == []
    for overlapping in (variant("v7"), variants[7]):
        [reason] = reasons({"oneOf": [*variants, overlapping]}, {"oneOf": variants})
        assert "only one branch" in reason


def test_empty_and_repeated_lists_of_other_registries_are_understood():
    draft = {"$schema": "http://json-schema.org/draft-04/schema#"}
    assert reasons(draft | {"required": []}, draft | {"required": ["a", "a"]}) == []
    assert reasons(draft | {"enum": [1, 1]}, draft | {"enum": [1]}) == []


def test_re2_does_not_have_the_dialect_of_json_schema():
    """This is why the check does not run patterns."""
    assert not re2.fullmatch(r"\s", "\N{NO-BREAK SPACE}")
    assert re2.fullmatch(".", "\r")
