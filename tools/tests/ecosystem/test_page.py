"""The campaign can run the examples of docs/programs/kafka-frameworks.md."""

import pytest

from tools.ecosystem.__main__ import FRAMEWORKS
from tools.ecosystem.page import section
from tools.ecosystem.word_count import StreamProcessor

PROCESSORS = [one for one in FRAMEWORKS.values() if issubclass(one, StreamProcessor)]


@pytest.mark.parametrize("framework", FRAMEWORKS.values())
def test_an_example_connects_only_to_the_cluster_of_the_test(framework) -> None:
    example = section(framework.title).example_for("cluster:1")
    assert "cluster:1" in example
    assert "127.0.0.1" not in example


@pytest.mark.parametrize("processor", PROCESSORS)
def test_an_unsupported_setting_replaces_a_setting_of_the_example(processor) -> None:
    found = section(processor.title)
    for change in found.unsupported:
        assert change.setting not in found.example
        assert change.setting in found.example_for("cluster:1", (change.instead, change.setting))


@pytest.mark.parametrize("processor", PROCESSORS)
def test_an_example_is_exactly_once(processor) -> None:
    exactly_once, at_least_once = processor.guarantees
    example = section(processor.title).example
    assert (example.count(exactly_once), example.count(at_least_once)) == (1, 0)
