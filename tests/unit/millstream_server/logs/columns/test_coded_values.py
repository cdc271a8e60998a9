"""Columns whose equal values share an object."""

from random import Random

import numpy as np
import pytest

from millstream_server.logs.columns.buffers import binary_array, joined_items
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import identical_to, objects_of
from millstream_server.logs.columns.texts import Texts


def test_joined_columns_number_only_the_values_that_remain():
    methods = CodedValues.of_texts(np.array([2, 0, 2]), ["GET", "erased", "7"])
    joined = CodedValues.concatenated([methods, CodedValues.of(objects_of([7, None], 2))])
    assert joined.objects().tolist() == ["7", "GET", "7", 7, None]
    assert joined.types == {str, int, type(None)}
    codes, texts = joined[np.arange(4)].numbered(lambda items: map(str, items))
    assert (codes.tolist(), texts) == ([1, 0, 1, 1], ["GET", "7"])


def test_a_conversion_leaves_the_equal_values_that_are_not_chosen():
    values = CodedValues.of_texts(np.array([0, 0, 1]), ["a", "b"])
    converted = values.converted(np.array([False, True, True]), lambda items: map(str.upper, items))
    assert converted.objects().tolist() == ["a", "A", "B"]
    assert values.objects().tolist() == ["a", "a", "b"]


@pytest.mark.parametrize("copies", [1, 2], ids=["separate", "overlapping"])
def test_coded_slices_distinguish_the_characters_that_share_a_code(copies):
    random = Random(1)
    items = ["=" + "".join(random.choices("ab用户ª\ud800", k=size % 3)) for size in range(600)]
    texts = Texts(items)
    bounds = (texts.bounds[:-1] + 1, texts.bounds[1:] - 1)
    found = texts.coded_slices(*(each.repeat(copies) for each in bounds))
    assert found.objects().tolist() == [item[1:] for item in items for _ in range(copies)]


def test_identity_in_a_view_of_an_array_is_not_equality():
    wanted = [1]
    items = objects_of([wanted, 0, [1], 0, wanted, 0, None], 7)
    assert identical_to(items[::-2], wanted).tolist() == [False, True, False, True]
    assert identical_to(np.empty(2, object), None).all()


def test_a_null_is_joined_as_an_empty_item():
    assert bytes(joined_items(binary_array([b"x", b"a", None, b"b"])[1:], b"|")) == b"a||b"
