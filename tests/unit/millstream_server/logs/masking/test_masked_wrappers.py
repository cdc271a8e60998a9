"""Secrets are planted in random wrappers and escapes, which other code then removes again."""

import json
from random import Random

import pytest

from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.replacements import replacement_of
from millstream_server.logs.masking.rule import MaskRule
from tests.masked_records import PlainRecord, masked_lines, masked_records
from tests.planted_secrets import SECRETS, WRAPPERS, random_wrappers, unwrapped, wrapped

EVERYTHING = MaskRule("all", tuple(DETECTORS), ("pin", "user.name"), (r"ssn (\d+)",), b"key")


def _chains(random: Random, count: int) -> list[list[str]]:
    return [[name] for name in WRAPPERS] + [random_wrappers(random, 3) for _ in range(count)]


@pytest.mark.slow
@pytest.mark.parametrize("detector", DETECTORS)
@pytest.mark.parametrize("has_all_detectors", [False, True])
def test_only_the_secret_changes_and_has_one_hash_in_every_wrapper(detector, has_all_detectors):
    random = Random(f"{detector} {has_all_detectors}")
    rule = EVERYTHING if has_all_detectors else MaskRule("one", (detector,), hash_key=b"key")
    cases = [(SECRETS[detector](random), chain) for chain in _chains(random, 150)]

    masked = masked_lines(rule, [wrapped(f"a {each.text()} z", chain) for each, chain in cases])

    for line, (secret, chain) in zip(masked, cases, strict=True):
        expected = f"a {secret.text(replacement_of(rule, secret.value))} z"
        assert unwrapped(line, chain) == expected, (secret, chain)
    assert masked_lines(rule, masked) == masked
    assert (
        masked_lines(MaskRule("other", tuple(DETECTORS), regexes=("[A-Z]{6}-",)), masked) == masked
    )


@pytest.mark.slow
@pytest.mark.parametrize("value", [7, -1.5e9, True, 'a " \\ é\n', [1, "]"], {"a": {"b": "}"}}])
@pytest.mark.parametrize("may_grow", [True, False])
def test_the_value_of_a_named_field_is_replaced_with_valid_json_in_every_wrapper(value, may_grow):
    chains = _chains(Random(repr(value)), 100)
    text = json.dumps({"order": [{"PIN": value, "spin": 1}], "n": 2})
    lines = [wrapped(text, chain) for chain in chains]

    masked = masked_lines(MaskRule("long-name", fields=("pin",)), lines, may_grow=may_grow)

    for line, before, chain in zip(masked, lines, chains, strict=True):
        members = json.loads(unwrapped(line, chain))
        replacement = members["order"][0].pop("PIN")
        assert members == {"order": [{"spin": 1}], "n": 2}, chain
        if may_grow:
            assert replacement == "MASKED-long-name", chain
        else:
            assert replacement in ("MASKED-long-name", "***", "**", "*", 0), chain
            assert len(line.encode()) <= len(before.encode())


@pytest.mark.parametrize("detector", DETECTORS)
def test_a_record_that_must_not_grow_loses_its_secret_too(detector):
    random = Random(detector)
    rule = MaskRule("n" * 100, (detector,), hash_key=b"key")
    cases = [(SECRETS[detector](random), chain) for chain in _chains(random, 50)]
    lines = [wrapped(secret.text(), chain) for secret, chain in cases]

    masked = masked_lines(rule, lines, may_grow=False)

    for line, before, (secret, chain) in zip(masked, lines, cases, strict=True):
        allowed = (secret.text("***"), secret.text(replacement_of(rule, secret.value)))
        assert unwrapped(line, chain) in allowed, chain
        assert len(line.encode()) <= len(before.encode())
    assert masked_lines(rule, masked) == masked


_FRAGMENTS = [
    *("\"", "'", "\\", "\\\"", "{", "}", "[", "]", ":", ",", " ", "=", "&", "%", "%22", "\n", "7"),
    *("\x1b[0m", "#012", "pin", "user", "name", "password", "token", "ssn ", "MESSAGE", "\\u0040"),
    *("ann@example.com", "4111111111111111", "10.0.0.1", "::1", "Bearer ", "MASKED-", "://", "@"),
]  # fmt: skip


def _random_text(random: Random) -> str:
    return "".join(random.choices(_FRAGMENTS, k=random.randrange(12)))


def _random_json(random: Random, depth: int) -> object:
    kind = random.randrange(6 if depth else 3)
    if kind < 2:
        return _random_text(random)
    if kind == 2:
        return random.choice([4111111111111111, 1.5, None, True, 7])
    if kind == 3:
        return json.dumps(_random_json(random, depth - 1))
    if kind == 4:
        return [_random_json(random, depth - 1) for _ in range(random.randrange(3))]
    names = [random.choice([*_FRAGMENTS, _random_text(random)]) for _ in range(3)]
    return {name: _random_json(random, depth - 1) for name in names}


@pytest.mark.slow
@pytest.mark.parametrize("may_grow", [True, False])
@pytest.mark.parametrize("regex", [r"ssn (\d+)", r"pin\S+", r'":\s*(.+)', r"[\\\"]+7"])
def test_json_stays_valid_whatever_it_contains(regex, may_grow):
    random = Random(regex)
    rule = MaskRule("all", tuple(DETECTORS), ("pin", "user.name"), (regex,))
    lines = [json.dumps([_random_json(random, 3)]) for _ in range(400)]

    masked = masked_lines(rule, lines, may_grow=may_grow)

    assert masked != lines
    for line, before in zip(masked, lines, strict=True):
        assert len(json.loads(line)) == 1
        assert may_grow or len(line) <= len(before)


def test_masking_any_bytes_twice_changes_nothing():
    random = Random(1)
    values = [
        random.randbytes(random.randrange(3)).join(_random_text(random).encode() for _ in range(2))
        for _ in range(2000)
    ]

    once = masked_records(EVERYTHING, list(map(PlainRecord, values)))

    assert masked_records(EVERYTHING, once) == once
    assert not [record for record in once if b" ann@example.com " in record.value]


def test_a_line_is_masked_in_the_same_way_with_any_neighbours():
    random = Random(1)
    rule = MaskRule("shapes", ("email", "card-number", "jwt", "ip-address"))
    lines = [
        "1.2.3.4 http://db:80",
        "ann@example.com version",
        "1.2.3.4 span_id=",
        "4111111111111111",
    ]
    lines += [_random_text(random) for _ in range(300)]

    assert masked_lines(rule, lines) == [masked_lines(rule, [line])[0] for line in lines]
