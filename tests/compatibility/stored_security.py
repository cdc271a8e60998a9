"""Stores a user, a token, an ACL and a quota, and reads them back."""

import base64

import grpc
from google.protobuf.json_format import MessageToDict

from millstream.v1 import security_service_pb2 as pb
from tests.security.secured import Client, acl

_USER, _PASSWORD = "kept", "pässword"


def store_security(address, stored):
    with grpc.insecure_channel(address) as channel:
        security = Client(channel).security
        security.AlterUser(pb.AlterUserRequest(name=_USER, password=_PASSWORD))
        token = security.CreateToken(pb.CreateTokenRequest(user=_USER, description="ü")).secret
        rules = [acl(_USER, "READ", "topic:l*"), acl("*", "ALL", "group:g", deny=True, host="::1")]
        rules.append(acl(_USER, "WRITE", "transactional_id:t*"))
        rules.append(acl(_USER, "DESCRIBE", "topic:@logs"))
        security.CreateAcls(pb.CreateAclsRequest(acls=rules))
        entity = pb.QuotaEntity(user=_USER)
        security.AlterQuotas(pb.AlterQuotasRequest(entity=entity, set={"request_rate": 1000.5}))
        stored["security"] = {"token": token, "listings": _listings(security)}


def check_security(address, stored):
    """The node must have authentication.mode=optional."""
    password = base64.b64encode(f"{_USER}:{_PASSWORD}".encode()).decode()
    with grpc.insecure_channel(address) as channel:
        security = Client(channel).security
        assert _listings(security) == stored["listings"]
        for header in (f"Basic {password}", f"Bearer {stored['token']}"):
            found = security.DescribeCaller(pb.DescribeCallerRequest(), [("authorization", header)])
            assert found.principal == f"User:{_USER}"


def _listings(security):
    responses = (
        security.ListUsers(pb.ListUsersRequest()),
        security.ListTokens(pb.ListTokensRequest()),
        security.ListAcls(pb.ListAclsRequest()),
        security.ListQuotas(pb.ListQuotasRequest()),
    )
    return list(map(MessageToDict, responses))
