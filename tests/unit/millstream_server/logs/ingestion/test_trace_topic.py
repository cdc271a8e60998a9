"""Which clusters accept spans without a setting."""

import pytest

from millstream_metadata.decisions.version import decide_raise, decide_start
from millstream_metadata.export import export_metadata
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.node.config.settings import trace_topic
from millstream_server.node.config.sources import load_config
from tests.fakes import metadata_images as images

TRACES, LOGS = "otlp.traces.topic", "otlp.logs.topic"


def raised(image, *limits):
    return images.after(image, *decide_raise(image, limits))


ELECTED = images.image_with()
NEW = images.after(ELECTED, *decide_start(ELECTED, []))
OF_0_2 = images.image_with(1, 2)
OF_0_5 = images.after(OF_0_2, images.raise_version(OF_0_2, 15))
UPGRADED = raised(OF_0_5)


def template(image, settings=None, tenant=""):
    return trace_topic(load_config(None, {}, settings or {}).config).template(image, tenant)


@pytest.mark.parametrize(
    "image",
    [NEW, decode_image(encode_image(NEW)), decode_image(export_metadata(NEW))],
    ids=["new", "snapshot", "backup"],
)
def test_a_new_cluster_accepts_spans_without_a_setting(image):
    assert template(image) == template(image, tenant="fake") == "otlp-traces"


@pytest.mark.parametrize(
    ("image", "settings", "tenant", "cause", "value"),
    [
        (OF_0_5, {}, "", "upgraded", "otlp-traces"),
        (UPGRADED, {}, "", "upgraded", "otlp-traces"),
        (raised(OF_0_2), {}, "", "upgraded", "otlp-traces"),
        (NEW, {LOGS: "logs.{service.name}"}, "", "routed", "logs.{service.name}"),
        (NEW, {LOGS: ""}, "", "otlp.logs.topic is empty", "otlp-traces"),
        (NEW, {TRACES: ""}, "", "otlp.traces.topic is empty", "otlp-traces"),
        (NEW, {}, "team-a", "X-Scope-OrgID", "traces.{service.name}"),
    ],
)
def test_a_rejection_of_spans_names_its_cause_and_remedies(image, settings, tenant, cause, value):
    with pytest.raises(ServiceError, match=cause) as error:
        template(image, settings, tenant)
    assert error.value.reason is Reason.UNSUPPORTED
    assert f"{TRACES}={value} " in error.value.message
    assert "OTEL_TRACES_EXPORTER=none" in error.value.message


@pytest.mark.parametrize("image", [NEW, OF_0_5, UPGRADED])
@pytest.mark.parametrize("logs_topic", ["", "otlp-logs", "logs.{service.name}"])
def test_the_setting_enables_spans_everywhere_even_with_its_default_value(image, logs_topic):
    assert template(image, {TRACES: "otlp-traces", LOGS: logs_topic}, "team-a") == "otlp-traces"
