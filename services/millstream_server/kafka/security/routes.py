"""The rows of the requests for ACLs, SCRAM credentials and quotas."""

from functools import partial

from millstream_server.kafka.protocol.denials import Screening, every_entry, whole
from millstream_server.kafka.protocol.messages import (
    alter_client_quotas,
    alter_user_scram_credentials,
    create_acls,
    delete_acls,
    describe_acls,
    describe_client_quotas,
    describe_user_scram_credentials,
)
from millstream_server.kafka.protocol.route import Route
from millstream_server.kafka.security import credentials, quotas
from millstream_server.kafka.security.acls import Acls
from millstream_server.kafka.security.service import Service
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.security.serving.guard import Guard
from millstream_server.security.serving.servicer import SECURITY_SERVICE, SecurityServicer


def security_routes(guard: Guard | None, security: SecurityServicer | None) -> list[Route]:
    """Each request needs the same permission as the equivalent gRPC method."""
    service = Service(security)
    acls = Acls(service, enabled=guard is not None and guard.config.authorization_mode != "off")
    cluster = always(CLUSTER)
    grpc_rows = SECURITY_SERVICE.rows
    return [
        Route(
            describe_acls.API,
            acls.describe,
            Operation.DESCRIBE,
            cluster,
            whole(describe_acls.DescribeAclsResponse),
        ),
        Route(
            create_acls.API,
            acls.create,
            Operation.ALTER,
            cluster,
            every_entry(
                "creations",
                create_acls.CreateAclsResponse,
                "results",
                create_acls.AclCreationResult,
            ),
            audit=grpc_rows["CreateAcls"],
        ),
        Route(
            delete_acls.API,
            acls.delete,
            Operation.ALTER,
            cluster,
            every_entry(
                "filters",
                delete_acls.DeleteAclsResponse,
                "filter_results",
                delete_acls.DeleteAclsFilterResult,
            ),
            audit=grpc_rows["DeleteAcls"],
        ),
        Route(
            describe_user_scram_credentials.API,
            partial(credentials.describe_credentials, service),
            Operation.DESCRIBE,
            cluster,
            whole(describe_user_scram_credentials.DescribeUserScramCredentialsResponse),
        ),
        Route(
            alter_user_scram_credentials.API,
            partial(credentials.alter_credentials, service),
            Operation.ALTER,
            cluster,
            _deny_every_user,
            audit=grpc_rows["AlterUser"],
        ),
        Route(
            describe_client_quotas.API,
            partial(quotas.describe_quotas, service),
            Operation.DESCRIBE_CONFIGS,
            cluster,
            whole(describe_client_quotas.DescribeClientQuotasResponse),
        ),
        Route(
            alter_client_quotas.API,
            partial(quotas.alter_quotas, service),
            Operation.ALTER_CONFIGS,
            cluster,
            _deny_every_entity,
            audit=grpc_rows["AlterQuotas"],
        ),
    ]


def _deny_every_user(
    request: alter_user_scram_credentials.AlterUserScramCredentialsRequest, screening: Screening
) -> alter_user_scram_credentials.AlterUserScramCredentialsResponse:
    result = alter_user_scram_credentials.AlterUserScramCredentialsResult
    users = credentials.altered_users(request)
    return alter_user_scram_credentials.AlterUserScramCredentialsResponse(
        results=[screening.first.put_into(result(user=name)) for name in users]
    )


def _deny_every_entity(
    request: alter_client_quotas.AlterClientQuotasRequest, screening: Screening
) -> alter_client_quotas.AlterClientQuotasResponse:
    results = [alter_client_quotas.EntryData(entity=entry.entity) for entry in request.entries]
    return alter_client_quotas.AlterClientQuotasResponse(
        entries=[screening.first.put_into(result) for result in results]
    )
