"""The checks of ``make check`` find mistakes in rendered objects."""

import pytest

from tests.helm.rendering import CheckError, render_chart
from tests.programs import installed
from tools.checks.drift import differences
from tools.checks.object_schemas import check_schemas


@pytest.fixture(autouse=True)
def _helm() -> None:
    installed("helm")


def broker_of(objects):
    [broker] = [
        item
        for item in objects
        if (item["kind"], item["metadata"]["name"]) == ("StatefulSet", "millstream-broker")
    ]
    return broker


@pytest.mark.parametrize(
    ("change", "line"),
    [
        ("broker.storage.size=1Ti", "storage: 1Ti"),
        (r"settings.num\.partitions=7", "num.partitions: 7"),
        ("networkPolicy.enabled=false", "NetworkPolicy millstream"),
    ],
)
def test_the_comparison_finds_a_difference(change, line):
    before, after = (render_chart("--set", f"shape=separate,{one}") for one in ("", change))
    changed = [one for one in differences(before, after).splitlines() if one[0] in "+-"]
    assert any(line in one for one in changed)


def test_an_unknown_field_is_an_error():
    broker = broker_of(render_chart("--set", "shape=separate"))
    broker["spec"]["template"]["spec"]["containers"][0]["imagePolicy"] = "Always"
    with pytest.raises(CheckError, match="imagePolicy"):
        check_schemas([broker])
