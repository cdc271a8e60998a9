"""Metric expressions over given series."""

import asyncio
import math

import pytest

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.tree import Grouping
from millstream_server.search.logql.vectors.evaluation import SAMPLES_MAX, MetricEvaluator

STEPS = range(3)
SERIES = {
    "ALL": {"app=b pod=3": {1: 5, 2: 1}, "app=a pod=1": {1: 2}, "app=a pod=2": {0: 4, 1: 6}},
    "BAD": {"app=a pod=2": {1: 3, 2: 7}},
    "ROLLED": {"app=a pod=1": {1: 1}, "app=a pod=2": {0: 2}},
    "ODD": {"pod=1": {0: math.nan}, "pod=2": {0: 2}, "pod=3": {0: 3}},
    "NONE": {},
}


def evaluated(query, sampled=None, steps=STEPS):
    async def sample(node, _times_ns, summed, _outer):
        if sampled is not None:
            sampled.append(summed)
        return {
            tuple(tuple(pair.split("=")) for pair in labels.split()): dict(samples)
            for labels, samples in SERIES[node.query.matchers[0].value].items()
        }

    for name in SERIES:
        query = query.replace(name, f'rate({{name="{name}"}}[1m])')
    result = asyncio.run(MetricEvaluator(sample, steps).value_of(parse(query)))
    if not isinstance(result, dict):
        return result
    assert all(list(samples) == sorted(samples) for samples in result.values())
    return {" ".join(map("=".join, labels)): samples for labels, samples in result.items()}


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("sum(ALL)", {"": {0: 4, 1: 13, 2: 1}}),
        ("sum(NONE)", {}),
        ("avg by (app, missing) (ALL)", {"app=a": {0: 4, 1: 4}, "app=b": {1: 5, 2: 1}}),
        ("count without (pod) (ALL)", {"app=a": {0: 1, 1: 2}, "app=b": {1: 1, 2: 1}}),
        ("stdvar by (app) (ALL) > 0", {"app=a": {1: 4}}),
        ("stddev by (app) (ALL) > 0", {"app=a": {1: 2}}),
        ("min(ODD)", {"": {0: 2}}),
        ("max(ODD)", {"": {0: 3}}),
        ("topk(1, ALL)", {"app=a pod=2": {0: 4, 1: 6}, "app=b pod=3": {2: 1}}),
        ("bottomk(1, ALL < 6) by (app) > 3", {"app=a pod=2": {0: 4}, "app=b pod=3": {1: 5}}),
        ("vector(1) + vector(1)", {"": {0: 2, 1: 2, 2: 2}}),
        ("BAD / ALL", {"app=a pod=2": {1: 0.5}}),
        ("10 - BAD", {"app=a pod=2": {1: 7, 2: 3}}),
        ("5 < BAD", {"app=a pod=2": {2: 7}}),
        ("BAD > bool 5", {"app=a pod=2": {1: 0, 2: 1}}),
        ("ALL > BAD", {"app=a pod=2": {1: 6}}),
        ("ALL < BAD", {}),
        ("ALL - on (pod) BAD", {"pod=2": {1: 3}}),
        ("ROLLED * ignoring (pod) sum by (app) (ALL)", {"app=a": {0: 8, 1: 8}}),
        ("ALL and on (app) BAD", {"app=a pod=1": {1: 2}, "app=a pod=2": {1: 6}}),
        ("BAD unless ALL", {"app=a pod=2": {2: 7}}),
        ('label_replace(BAD, "pod", "p${1}x$$", "pod", "(.)")', {"app=a pod=p2x$": {1: 3, 2: 7}}),
        ('label_replace(BAD, "a", "$n$9", "app", "(?P<n>.)")', {"a=a app=a pod=2": {1: 3, 2: 7}}),
        ('label_replace(BAD, "app", "", "none", "")', {"pod=2": {1: 3, 2: 7}}),
        ('label_replace(BAD, "app", "b", "app", "")', {"app=a pod=2": {1: 3, 2: 7}}),
        ('label_replace(ROLLED, "pod", "p", "pod", "1|2")', {"app=a pod=p": {0: 2, 1: 1}}),
        ('label_replace(vector(1), "a", "b", "", "")', {"a=b": {0: 1, 1: 1, 2: 1}}),
        (
            'sum by (odd) (label_replace(ALL, "odd", "yes", "pod", "[13]"))',
            {"": {0: 4, 1: 6}, "odd=yes": {1: 7, 2: 1}},
        ),
        ("sum(BAD) or vector(0)", {"": {0: 0, 1: 3, 2: 7}}),
        ("BAD or on () vector(0)", {"app=a pod=2": {1: 3, 2: 7}, "": {0: 0}}),
    ],
)
def test_an_expression_is_evaluated_separately_at_each_step(query, expected) -> None:
    assert evaluated(query) == expected


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("1 / 0", "inf"),
        ("-1 / 0", "-inf"),
        ("0 / 0", "nan"),
        ("-7 % 2", "-1.0"),
        ("1 % 0", "nan"),
        ("(1 / 0) % 2", "nan"),
        ("0 ^ -1", "inf"),
        ("(-8) ^ 0.5", "nan"),
        ("(-10) ^ 999", "-inf"),
        ("2 > 1", "1.0"),
    ],
)
def test_arithmetic_follows_ieee_754(query, expected) -> None:
    assert str(evaluated(query)) == expected


def test_ranking_orders_series_by_value_with_nan_last() -> None:
    for query in ("sort(ODD)", "bottomk(5, ODD)"):
        assert list(evaluated(query)) == ["pod=2", "pod=3", "pod=1"]
    for query in ("sort_desc(ODD) * 2", "topk(5, ODD)"):
        assert list(evaluated(query)) == ["pod=3", "pod=2", "pod=1"]


@pytest.mark.parametrize(
    ("query", "side"), [("ALL / on (app) BAD", "left"), ("BAD / on (app) ALL", "right")]
)
def test_an_ambiguous_match_names_its_side_and_labels(query, side) -> None:
    with pytest.raises(LogQLError, match=f'{side} side of / match {{app="a"}}'):
        evaluated(query)


def test_only_a_directly_enclosing_sum_is_pushed_down_and_repeats_are_searched_once() -> None:
    evaluated("sum by (app) (ALL) + sum(BAD) / sum(BAD) + max(ODD) + sum(NONE > 1)", sampled := [])
    assert sampled == [Grouping(("app",)), Grouping(()), None, None]


def test_the_limit_on_samples_covers_all_operands() -> None:
    with pytest.raises(LogQLError, match="larger step"):
        evaluated("vector(1) + vector(2)", steps=range(SAMPLES_MAX // 2 + 1))


def test_label_replace_rejects_series_that_it_makes_equal_at_one_step() -> None:
    with pytest.raises(LogQLError, match=r'several series the labels \{app="a", pod="p"\}'):
        evaluated('label_replace(ALL, "pod", "p", "pod", ".*")')


def test_nested_label_replace_cannot_multiply_a_value_without_limit() -> None:
    query = "BAD"
    for _ in range(6):
        query = f'label_replace({query}, "app", "{"$0" * 10}", "app", ".*")'
    with pytest.raises(LogQLError, match="shorten the replacement"):
        evaluated(query)
