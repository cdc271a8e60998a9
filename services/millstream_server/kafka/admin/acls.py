"""DescribeAcls, CreateAcls and DeleteAcls, with the responses of a Kafka broker without an
authorizer.

Tools such as MirrorMaker 2 take SECURITY_DISABLED to mean that there are no ACLs, but fail if the
request is not supported at all.
"""

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.protocol.messages import create_acls, delete_acls, describe_acls
from millstream_server.kafka.protocol.route import Call

_CODE = ErrorCode.SECURITY_DISABLED
_MESSAGE = "No authorizer is configured: Millstream has no ACLs."


async def describe(
    request: describe_acls.DescribeAclsRequest, call: Call
) -> describe_acls.DescribeAclsResponse:
    """Serve DescribeAcls."""
    return describe_acls.DescribeAclsResponse(error_code=_CODE, error_message=_MESSAGE)


async def create(
    request: create_acls.CreateAclsRequest, call: Call
) -> create_acls.CreateAclsResponse:
    """Serve CreateAcls."""
    result = create_acls.AclCreationResult(_CODE, _MESSAGE)
    return create_acls.CreateAclsResponse(results=[result] * len(request.creations))


async def delete(
    request: delete_acls.DeleteAclsRequest, call: Call
) -> delete_acls.DeleteAclsResponse:
    """Serve DeleteAcls."""
    result = delete_acls.DeleteAclsFilterResult(_CODE, _MESSAGE)
    return delete_acls.DeleteAclsResponse(filter_results=[result] * len(request.filters))
