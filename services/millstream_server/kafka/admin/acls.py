"""DescribeAcls, CreateAcls and DeleteAcls, answered as by a Kafka broker without an authorizer.

Tools such as MirrorMaker 2 take SECURITY_DISABLED to mean that there are no ACLs, but fail if the
request is not supported at all.
"""

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.protocol.messages import create_acls, delete_acls, describe_acls
from millstream_server.kafka.protocol.route import Call, Route

_CODE = ErrorCode.SECURITY_DISABLED
_MESSAGE = "No authorizer is configured: Millstream has no ACLs."


async def _describe(
    request: describe_acls.DescribeAclsRequest, call: Call
) -> describe_acls.DescribeAclsResponse:
    return describe_acls.DescribeAclsResponse(error_code=_CODE, error_message=_MESSAGE)


async def _create(
    request: create_acls.CreateAclsRequest, call: Call
) -> create_acls.CreateAclsResponse:
    result = create_acls.AclCreationResult(_CODE, _MESSAGE)
    return create_acls.CreateAclsResponse(results=[result] * len(request.creations))


async def _delete(
    request: delete_acls.DeleteAclsRequest, call: Call
) -> delete_acls.DeleteAclsResponse:
    result = delete_acls.DeleteAclsFilterResult(_CODE, _MESSAGE)
    return delete_acls.DeleteAclsResponse(filter_results=[result] * len(request.filters))


ROUTES = (
    Route(describe_acls.API, _describe),
    Route(create_acls.API, _create),
    Route(delete_acls.API, _delete),
)
