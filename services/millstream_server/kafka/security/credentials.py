"""DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554)."""

from collections import Counter
from typing import Any

from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.admin.changes import errors_into
from millstream_server.kafka.protocol.messages import alter_user_scram_credentials as alter
from millstream_server.kafka.protocol.messages import describe_user_scram_credentials as describe
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.security.service import Service
from millstream_server.security.authentication import scram
from millstream_server.security.serving.servicer import SecurityServicer


async def describe_credentials(
    service: Service, request: describe.DescribeUserScramCredentialsRequest, call: Call
) -> describe.DescribeUserScramCredentialsResponse:
    """Serve DescribeUserScramCredentials. A null or empty list stands for all users."""
    response = describe.DescribeUserScramCredentialsResponse()
    with errors_into(response):
        listed = await service.call(SecurityServicer.list_users, pb.ListUsersRequest(), call)
        users = {user.name: user for user in listed.users}
        counts = Counter(user.name for user in request.users or listed.users)
        response.results = [_described(name, n, users.get(name)) for name, n in counts.items()]
    return response


async def alter_credentials(
    service: Service, request: alter.AlterUserScramCredentialsRequest, call: Call
) -> alter.AlterUserScramCredentialsResponse:
    """Serve AlterUserScramCredentials. The changes of one user succeed or fail together."""
    grpc_requests = {name: pb.AlterUserRequest(name=name) for name in altered_users(request)}
    change: Any
    for change in request.deletions:
        grpc_requests[change.name].deleted_mechanisms.append(change.mechanism)
    for change in request.upsertions:
        grpc_requests[change.name].salted_passwords.add(
            mechanism=change.mechanism,
            iterations=max(change.iterations, 0),
            salt=change.salt,
            salted_password=change.salted_password,
        )
    results = []
    for name, grpc_request in grpc_requests.items():
        results.append(result := alter.AlterUserScramCredentialsResult(user=name))
        with errors_into(result):
            await service.call(SecurityServicer.alter_user, grpc_request, call)
        if result.error_code == ErrorCode.INVALID_REQUEST:
            result.error_code = _rejection_code(grpc_request)
    return alter.AlterUserScramCredentialsResponse(results=results)


def altered_users(request: alter.AlterUserScramCredentialsRequest) -> list[str]:
    """Return the distinct users of a request. Each of them gets one result."""
    names = [deletion.name for deletion in request.deletions] + [
        upsertion.name for upsertion in request.upsertions
    ]
    return list(dict.fromkeys(names))


def _described(
    name: str, count: int, user: pb.User | None
) -> describe.DescribeUserScramCredentialsResult:
    result = describe.DescribeUserScramCredentialsResult(user=name)
    if count > 1:
        result.error_code = ErrorCode.DUPLICATE_RESOURCE
        result.error_message = f"the request names this user {count} times"
    elif user is None:
        result.error_code = ErrorCode.RESOURCE_NOT_FOUND
        result.error_message = "this user has no SCRAM credential"
    else:
        result.credential_infos = [
            describe.CredentialInfo(credential.mechanism, credential.iterations)
            for credential in user.credentials
        ]
    return result


def _rejection_code(grpc_request: pb.AlterUserRequest) -> ErrorCode:
    """Return Kafka's more specific code for a change that the service has found invalid."""
    mechanisms = [
        *grpc_request.deleted_mechanisms,
        *(salted_password.mechanism for salted_password in grpc_request.salted_passwords),
    ]
    if not scram.HASH_NAMES.keys() >= set(mechanisms):
        return ErrorCode.UNSUPPORTED_SASL_MECHANISM
    if len(set(mechanisms)) < len(mechanisms):
        return ErrorCode.DUPLICATE_RESOURCE
    return ErrorCode.UNACCEPTABLE_CREDENTIAL
