"""No cut separates a secret from itself, or from the text that identifies it."""

import json

import pytest

from millstream.logging.cut_points import cut_points
from millstream.logging.shortening import shorten
from tests.fakes.planted_secrets import FILLERS, SECRETS


def test_a_line_may_be_cut_between_its_values():
    words = ["login ", "failed, ", '{"user": "ann", ', '"password": "a, b"} ', "with "]
    words += ["Bearer abc ", "and ", "card ", "4111 1111 1111 1111"]
    text = "".join(words)
    points = cut_points(text, 1, len(text))
    bounds = zip([0, *points], [*points, len(text)], strict=True)
    assert [text[start:end] for start, end in bounds] == words


def test_punctuation_is_used_only_in_text_without_spaces_and_commas():
    assert cut_points("a,b;c d&e", 1, 9) == [2, 6]
    assert cut_points("a;b|c&d", 1, 7) == [2, 4, 6]
    url = f"https://ann:a,b@host/?q={'1' * 200}&r={'2' * 200}"
    assert cut_points(url, 1, len(url)) == [url.index("r=")]


def test_a_value_that_is_too_long_protects_only_the_values_inside_it():
    text = """note="one two password='a b' three\""""
    assert cut_points(text, 1, len(text)) == []
    assert cut_points(text, 1, len(text), value_length_max=10) == [10, 14, 29]


@pytest.mark.slow
@pytest.mark.parametrize("secret", SECRETS, ids=range(len(SECRETS)))
@pytest.mark.parametrize("is_json", [False, True])
def test_shortening_keeps_a_secret_whole_or_leaves_it_out(secret, is_json):
    filler = FILLERS[0] * (5 + len(secret.text) // 20)
    text = filler + secret.text + " " + filler * 3 + secret.text + " " + filler
    line = json.dumps({"message": text}) if is_json else text
    kept_counts = set()
    for half in range(len(filler) - 30, len(filler) + len(secret.text) + 60, secret.step):
        # The syntax of the JSON, and the space for the longest mark, take a part of the limit.
        short = shorten(line.encode(), 2 * half + (24 if is_json else 0)).decode()
        short = json.loads(short)["message"] if is_json else short
        kept_counts.add(short.count(secret.text))
        assert secret.sign not in short.replace(secret.text, "")
    assert {0, 2} <= kept_counts


def test_shortening_leaves_out_a_private_key_that_is_a_whole_field():
    body = "\n".join(["M" * 64] * 50)
    key = f"-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----"
    short = shorten(json.dumps({"message": "loaded", "pem": key}).encode(), 2_000)
    assert json.loads(short) == {"message": "loaded", "pem": "[...shortened...]"}
