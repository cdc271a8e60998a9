"""The settings that limit a broker's disk use."""

import pytest

from millstream_server.node.config import NodeConfig


@pytest.mark.parametrize("value", ["80%", "0.8", 0.8, "10kB", 0])
@pytest.mark.parametrize(("unit", "example"), [("percent", "80"), ("bytes", "50GB")])
def test_an_invalid_limit_is_rejected_with_an_example(unit, example, value):
    with pytest.raises(ValueError, match=f"write {example} "):
        NodeConfig.model_validate({f"log.retention.disk.{unit}": value})
