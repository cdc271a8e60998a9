"""The address of the console in links, and the cost of alerts for a broker without rules."""

import subprocess
import sys

import pytest

from millstream_server.node.config import NodeConfig
from millstream_server.node.config.settings import alert_config

pytestmark = pytest.mark.slow


def console_url(**settings):
    named = {f"console.{name}": value for name, value in settings.items()}
    return alert_config(NodeConfig.model_validate(named)).console_url


def test_links_use_the_url_or_else_the_first_origin():
    origins = "https://a.example.com,https://b.example.com"
    assert console_url(origins=origins) == "https://a.example.com"
    assert console_url(origins=origins, url="http://proxy:81/logs/") == "http://proxy:81/logs"


@pytest.mark.parametrize("url", ["logs.example.com", "https://", "http://a:b@c", "http://a/#/logs"])
def test_an_invalid_url_is_rejected(url):
    with pytest.raises(ValueError, match=r"console\.url"):
        console_url(url=url)


def test_a_broker_imports_the_evaluator_only_when_it_needs_it():
    program = "import sys, millstream_server.node.broker_app; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert "alerts.decisions" not in modules
    assert "alerts.delivery.dispatcher" not in modules
