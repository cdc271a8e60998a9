"""The guide, the files in deploy/mirrormaker and ``make campaign NAME=migration`` agree with each
other."""

import json
import re

import pytest

from deploy.mirrormaker import caught_up
from tests.cluster.manual import examples
from tests.repository import ROOT
from tools.migration import content
from tools.migration.guide import PAGE, VARIABLES, Step, script

PROPERTIES = (ROOT / "deploy/mirrormaker/mirrormaker.properties").read_text().replace("\\\n", "")
SETTINGS = dict(re.findall(r"^([^#\s]+) = (.*)$", PROPERTIES, re.MULTILINE))


def test_every_command_of_the_guide_belongs_to_a_step():
    commands = [one for one in examples(PAGE) if one.language != "properties"]
    assert {one.language for one in commands} == {"sh"}
    assert {one.heading for one in commands} == {VARIABLES, *(step.value for step in Step)}


def test_the_guide_sets_every_variable_that_is_used():
    exported = set(re.findall(r"\b([A-Z_]+)=", script(VARIABLES)))
    in_commands = {name for step in Step for name in re.findall(r"\$(\w+)", script(step.value))}
    assert exported == in_commands | set(re.findall(r"\$\{env:(\w+)\}", PROPERTIES))


def test_the_settings_that_kafka_lacks_are_not_copied():
    excluded = {name.strip() for name in SETTINGS["config.properties.exclude"].split(",")}
    assert excluded >= content.LEFT_OUT


def test_caught_up_reads_the_progress_topic_of_the_configured_alias():
    source = SETTINGS["clusters"].split(",")[0]
    assert f"mm2-offsets.{source}.internal" == caught_up.PROGRESS_TOPIC


def test_caught_up_selects_topics_as_mirrormaker_does():
    internal = ["__consumer_offsets", "mm2-status.old.internal", "old.checkpoints.internal"]
    topics = ["orders", "orders-2", "logs.app", *internal]
    assert caught_up.selected(topics, r"orders, logs\..*") == ["orders", "logs.app"]
    assert caught_up.selected(topics, ".*") == ["orders", "orders-2", "logs.app"]


@pytest.mark.parametrize(
    ("original", "copy", "names"),
    [
        ({}, {}, []),
        ({"retention.ms": "8"}, {}, ["retention.ms"]),
        ({"retention.ms": "-1"}, {"retention.bytes": "9"}, ["retention.ms", "retention.bytes"]),
        ({"retention.bytes": "9"}, {"retention.ms": "-1"}, []),
        ({"cleanup.policy": "compact"}, {}, ["cleanup.policy"]),
        ({"cleanup.policy": ""}, {}, ["cleanup.policy"]),
        ({}, {"cleanup.policy": "compact,delete"}, ["cleanup.policy"]),
        ({"cleanup.policy": "compact", "retention.ms": "8"}, {"cleanup.policy": "compact"}, []),
    ],
)
def test_caught_up_names_the_settings_that_make_a_copy_keep_less(original, copy, names):
    defaults = {"cleanup.policy": "delete", "retention.ms": "7", "retention.bytes": "-1"}
    assert caught_up.keeping_less(defaults | original, defaults | copy) == names


def test_caught_up_takes_the_last_stored_position_of_each_partition():
    def stored(partition, offset, connector="MirrorSourceConnector"):
        key = [connector, {"cluster": "old", "topic": "orders", "partition": partition}]
        value = None if offset is None else json.dumps({"offset": offset}).encode()
        return json.dumps(key).encode(), value

    checkpoint = stored(0, 0, "MirrorCheckpointConnector")
    progress = [stored(0, 4), stored(1, 7), stored(0, 9), stored(1, None), checkpoint]
    assert caught_up.positions(progress) == {("orders", 0): 10}
