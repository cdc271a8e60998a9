"""A loop over a list is found without its iterator, also under a Python that has one."""

import gc
import sys
from types import SimpleNamespace

import pytest

from millstream._consumer.virtual_loops import loops_over


class Element:
    pass


def is_wanted(value):
    return isinstance(value, Element) or (type(value) is tuple and any(map(is_wanted, value)))


def find():
    def search():
        return [one for one in gc.get_objects() if type(one) is list and any(map(is_wanted, one))]

    return list(loops_over(is_wanted, [list, search]))  # The first search finds nothing.


def named(elements, last):
    for element in elements:
        loops = find()
        if element is last:
            break
    return loops


def attribute_of_pairs(elements, last):
    owner = SimpleNamespace(pairs=list(enumerate(elements)))
    for _, element in owner.pairs:
        loops = find()
        if element is last:
            break
    return loops


def unnamed(elements, last):
    for element in [one for one in elements if one]:
        if element is last:
            return find()
    raise AssertionError("the element is missing")


# Before Python 3.15, the iterator has the unnamed list.
PROGRAMS = [named, attribute_of_pairs, *([unnamed] if sys.version_info >= (3, 15) else [])]


@pytest.mark.parametrize("program", PROGRAMS)
def test_a_loop_has_a_following_element_only_if_it_was_left_early(program):
    elements = [Element(), Element(), Element()]
    [left] = program(elements, elements[1])
    assert [is_wanted(one) for one in left.following()] == [True]
    [complete] = program(elements, elements[2])
    assert not complete.following()


def test_a_variable_that_later_code_reuses_counts_only_inside_the_loop():
    elements = [Element(), Element()]
    followers = []
    for element in elements:  # noqa: B007 - read from the frame
        [loop] = find()
        followers += loop.following()
    element = elements[0]
    assert (followers, loop.following()) == ([elements[1]], ())
    assert element


def test_a_loop_is_not_reported_if_its_variable_may_not_show_its_progress():
    elements = [Element(), Element()]
    for element in filter(None, elements):
        assert (find(), is_wanted(element)) == ([], True)
    for other in elements:
        other = elements[0]
        assert (find(), is_wanted(other)) == ([], True)


def test_the_search_for_a_list_becomes_rare_if_the_loop_is_over_an_iterator():
    elements, searches = [Element() for _ in range(100)], []

    def search():
        searches.append(None)
        return [elements]

    for element in iter(elements):
        assert (list(loops_over(is_wanted, [search])), is_wanted(element)) == ([], True)
    assert len(searches) == 11  # the first eight, and the 16th, 32nd and 64th
