"""The table of batching constants agrees with the product and with the tests."""

import re
from pathlib import Path

from tests.batching.plugin import TABLE

ROOT = Path(__file__).parents[2]
PACKAGES = (
    "client_sdk/python/millstream",
    "metadata_raft/millstream_metadata",
    "metadata_raft/millstream_raft",
    "services/millstream_server",
)
DEFINITION = re.compile(r"^(_?[A-Z][A-Z0-9_]*) = ", re.MULTILINE)
# The usual loop over batches. Constants that are used in another way must be added by their author.
LOOP_STEP = re.compile(r"range\(0, .*, (_[A-Z_]+)\)")
# This step is the largest count that Kafka's format can store.
FORMAT_LIMITS = {"_KAFKA_OFFSETS_MAX"}


def test_the_table_has_the_step_of_every_loop_and_only_constants_that_exist():
    defined = set()
    steps = set()
    for package in map(ROOT.joinpath, PACKAGES):
        for path in package.rglob("*.py"):
            module = ".".join(path.relative_to(package.parent).with_suffix("").parts)
            source = path.read_text()
            defined |= {(module, name) for name in DEFINITION.findall(source)}
            steps |= {(module, name) for name in set(LOOP_STEP.findall(source)) - FORMAT_LIMITS}
    listed = {(module, name) for module, constants in TABLE.items() for name in constants}
    assert sorted(steps - listed) == [], "add these constants to tests/batching/sizes.toml"
    assert sorted(listed - defined) == [], "remove these constants from tests/batching/sizes.toml"


def test_each_test_of_the_table_exists_and_is_not_only_in_the_full_suite():
    for test in {row["test"] for constants in TABLE.values() for row in constants.values()}:
        path, _, name = test.partition("::")
        blocks = (ROOT / "tests" / path).read_text().split("\n\n\n")
        own = [block for block in blocks if f"def {name}(" in block]
        assert own, f"{test} does not exist"
        marks = "".join(own + [block for block in blocks if "pytestmark" in block])
        assert not re.search(r"(@|pytestmark = .*)pytest\.mark\.full", marks), test
