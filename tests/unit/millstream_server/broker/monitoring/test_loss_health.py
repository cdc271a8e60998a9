"""The health check reports an election that may have lost acknowledged records."""

from msgspec.structs import replace

from millstream.v1.metadata_service_pb2 import DescribeQuorumResponse
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.broker.monitoring.health import NodeReports, cluster_facts
from millstream_server.cluster.health_rules import Finding, Severity, find_problems
from tests.fakes import metadata_images as images
from tests.fakes.election_images import cluster, fenced, restarted


def after_crash(flush_mode: str) -> Image:
    """Return the image after the only replica has crashed, and has recovered completely."""
    image = replace(cluster(1, flush_mode=flush_mode), metadata_version=LATEST_VERSION)
    image = restarted(fenced(image, 1), 1)
    return images.after(image, images.in_sync(image, 1, 0, 1))


def losses(image: Image, *, may_name: bool = True) -> list[Finding]:
    facts = cluster_facts(image, NodeReports(DescribeQuorumResponse(), {}, (), {}, {}))
    findings = find_problems(facts, lambda topic: may_name)
    return [finding for finding in findings if finding.code == "POSSIBLE_LOSS"]


def test_a_possible_loss_is_an_advisory_warning_after_the_partition_has_recovered() -> None:
    image = after_crash("page_cache")
    name = image.topics[images.topic_id(1)].name
    [finding] = losses(image)
    assert (finding.severity, finding.advisory) == (Severity.WARNING, True)
    assert finding.text.startswith("1 partition is possibly missing acknowledged records")
    assert f"({name}:0)" in finding.text
    assert "resend the records" in finding.text
    [anonymous] = losses(image, may_name=False)
    assert f"{name}:0" not in anonymous.text


def test_a_crash_with_synced_records_is_no_possible_loss() -> None:
    assert not losses(after_crash("fsync"))
