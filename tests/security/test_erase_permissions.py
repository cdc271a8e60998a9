"""An erasure needs DELETE and READ, belongs to one user, and is audited without its query."""

import pytest
from structlog.testing import capture_logs

from millstream.v1 import erasure_service_pb2 as pb
from millstream.v1.broker_service_pb2 import PublishRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream_protocol.errors import Reason
from tests.security.secured import error_from, secured_cluster
from tests.waiting import wait_until

READ, DELETE = ("READ", "topic:app.own"), ("DELETE", "topic:app.own")


@pytest.fixture(scope="module")
def logged():
    with capture_logs() as lines:
        yield lines


@pytest.fixture(scope="module")
def user(tmp_path_factory, logged):
    with secured_cluster(
        tmp_path_factory.mktemp("secured"), 2, {"log.seal.niceness": 0}
    ) as secured:
        for name in ("app.own", "app.other"):
            secured.create_topic(name, 2)
            secured.admin.broker.Publish(
                PublishRequest(topic=name, records=[{"value": b"hunter2"}])
            )
        yield lambda *grant: ErasureServiceStub(secured.client(secured.token(*grant)))


def plan_of(stub, topic):
    return list(stub.PlanErasure(pb.PlanErasureRequest(topics=[topic], query="hunter2")))[-1].plan


@pytest.mark.parametrize("permission", [READ, DELETE])
def test_one_permission_alone_reveals_no_match(user, permission):
    stub = user(permission[0].lower(), permission)
    assert error_from(lambda: plan_of(stub, "app.own")).reason is Reason.PERMISSION_DENIED
    assert error_from(lambda: plan_of(stub, "app.*")).reason is Reason.UNKNOWN_TOPIC


def test_only_its_user_confirms_a_plan_and_no_log_line_has_the_query(user, logged):
    ann, bob = user("ann", READ, DELETE), user("bob", READ, DELETE)
    plan = plan_of(ann, "app.*")
    assert plan.record_counts == {"app.own": 1}
    request = pb.EraseRequest(plan_id=plan.plan_id, topics=["app.own"])
    assert error_from(lambda: bob.Erase(request)).reason is Reason.INVALID_REQUEST
    assert error_from(lambda: ann.Erase(pb.EraseRequest(plan_id=plan.plan_id)))
    assert ann.Erase(request).number == ann.Erase(request).number == 1
    wait_until(lambda: ann.ListErasures(pb.ListErasuresRequest()).erasures[0].is_complete)
    assert plan_of(ann, "app.*").record_counts == {"app.own": 0}
    assert not user("outsider").ListErasures(pb.ListErasuresRequest()).erasures
    audited = [line for line in logged if line.get("action") == "Erase"][-1]
    assert (audited["who"], audited["topics"], audited["result"]) == (
        "ann",
        ["app.own"],
        "done",
    )
    assert "hunter2" not in repr(logged)
