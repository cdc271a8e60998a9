"""The unary RPCs and the watch that the clients call."""

from millstream.shared.rpc_method import Method, method_of
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as group
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import monitoring_service_pb2 as monitoring
from millstream.v1 import queue_service_pb2 as queue
from millstream.v1 import security_service_pb2 as security
from millstream.v1 import transaction_service_pb2 as transaction


def _broker(name: str) -> str:
    return f"/millstream.v1.BrokerService/{name}"


def _metadata(name: str) -> str:
    return f"/millstream.v1.MetadataService/{name}"


def _group(name: str) -> str:
    return f"/millstream.v1.GroupCoordinatorService/{name}"


def _monitoring(name: str) -> str:
    return f"/millstream.v1.MonitoringService/{name}"


def _security(name: str) -> str:
    return f"/millstream.v1.SecurityService/{name}"


def _transaction(name: str) -> str:
    return f"/millstream.v1.TransactionService/{name}"


PRODUCE_PATH = _broker("Produce")
FETCH_PATH = _broker("Fetch")
SESSION_PATH = _group("Session")

LIST_OFFSETS = Method(_broker("ListOffsets"), broker.ListOffsetsRequest, broker.ListOffsetsResponse)
DELETE_RECORDS = Method(
    _broker("DeleteRecords"), broker.DeleteRecordsRequest, broker.DeleteRecordsResponse
)
RESUME_ARCHIVING = Method(
    _broker("ResumeArchiving"), broker.ResumeArchivingRequest, broker.ResumeArchivingResponse
)
DESCRIBE_LOG_DIRS = Method(
    _broker("DescribeLogDirs"), broker.DescribeLogDirsRequest, broker.DescribeLogDirsResponse
)

WATCH_CLUSTER = Method(
    _metadata("WatchCluster"), metadata.WatchClusterRequest, metadata.WatchClusterResponse
)
DESCRIBE_CLUSTER = Method(
    _metadata("DescribeCluster"), metadata.DescribeClusterRequest, metadata.DescribeClusterResponse
)
LIST_TOPICS = Method(
    _metadata("ListTopics"), metadata.ListTopicsRequest, metadata.ListTopicsResponse
)
DESCRIBE_TOPICS = Method(
    _metadata("DescribeTopics"), metadata.DescribeTopicsRequest, metadata.DescribeTopicsResponse
)
OPEN_REQUEST_SESSION = Method(
    _metadata("OpenRequestSession"),
    metadata.OpenRequestSessionRequest,
    metadata.OpenRequestSessionResponse,
)
CREATE_TOPIC = Method(
    _metadata("CreateTopic"), metadata.CreateTopicRequest, metadata.CreateTopicResponse
)
DELETE_TOPIC = Method(
    _metadata("DeleteTopic"), metadata.DeleteTopicRequest, metadata.DeleteTopicResponse
)
CREATE_PARTITIONS = Method(
    _metadata("CreatePartitions"),
    metadata.CreatePartitionsRequest,
    metadata.CreatePartitionsResponse,
)
DESCRIBE_CONFIGS = Method(
    _metadata("DescribeConfigs"), metadata.DescribeConfigsRequest, metadata.DescribeConfigsResponse
)
CONFIRM_RETENTION = Method(
    _metadata("ConfirmRetention"),
    metadata.ConfirmRetentionRequest,
    metadata.ConfirmRetentionResponse,
)
ACCEPT_CLOCK = Method(
    _metadata("AcceptClock"), metadata.AcceptClockRequest, metadata.AcceptClockResponse
)
ALTER_CONFIGS = Method(
    _metadata("AlterConfigs"), metadata.AlterConfigsRequest, metadata.AlterConfigsResponse
)
# A retry may leave an id unused, which is harmless.
ALLOCATE_PRODUCER_ID = Method(
    _metadata("AllocateProducerId"),
    metadata.AllocateProducerIdRequest,
    metadata.AllocateProducerIdResponse,
)
FIND_COORDINATOR = Method(
    _metadata("FindCoordinator"), metadata.FindCoordinatorRequest, metadata.FindCoordinatorResponse
)
UNREGISTER_NODE = Method(
    _metadata("UnregisterNode"), metadata.UnregisterNodeRequest, metadata.UnregisterNodeResponse
)
ELECT_LEADERS = Method(
    _metadata("ElectLeaders"), metadata.ElectLeadersRequest, metadata.ElectLeadersResponse
)
ALTER_PARTITION_REASSIGNMENTS = Method(
    _metadata("AlterPartitionReassignments"),
    metadata.AlterPartitionReassignmentsRequest,
    metadata.AlterPartitionReassignmentsResponse,
)
LIST_PARTITION_REASSIGNMENTS = Method(
    _metadata("ListPartitionReassignments"),
    metadata.ListPartitionReassignmentsRequest,
    metadata.ListPartitionReassignmentsResponse,
)
DECOMMISSION_BROKER = Method(
    _metadata("DecommissionBroker"),
    metadata.DecommissionBrokerRequest,
    metadata.DecommissionBrokerResponse,
)
DRAIN_BROKER = Method(
    _metadata("DrainBroker"), metadata.DrainBrokerRequest, metadata.DrainBrokerResponse
)
ALTER_QUORUM = Method(
    _metadata("AlterQuorum"), metadata.AlterQuorumRequest, metadata.AlterQuorumResponse
)
DESCRIBE_QUORUM = Method(
    _metadata("DescribeQuorum"), metadata.DescribeQuorumRequest, metadata.DescribeQuorumResponse
)

FETCH_OFFSETS = Method(
    _group("FetchOffsets"), group.FetchOffsetsRequest, group.FetchOffsetsResponse
)
COMMIT_OFFSETS = Method(
    _group("CommitOffsets"), group.CommitOffsetsRequest, group.CommitOffsetsResponse
)
COMMIT_TRANSACTION_OFFSETS = Method(
    _group("CommitTransactionOffsets"),
    group.CommitTransactionOffsetsRequest,
    group.CommitTransactionOffsetsResponse,
)
# Each reset increments the generation, but the offsets end up the same.
RESET_OFFSETS = Method(
    _group("ResetOffsets"), group.ResetOffsetsRequest, group.ResetOffsetsResponse
)
RESET_PARTITION = Method(
    _group("ResetPartition"), group.ResetPartitionRequest, group.ResetPartitionResponse
)
# A retry skips no further records, but may duplicate dead letters.
SKIP_RECORD = Method(
    _group("SkipRecord"), group.SkipRecordRequest, group.SkipRecordResponse, slow=True
)
DELETE_OFFSETS = Method(
    _group("DeleteOffsets"), group.DeleteOffsetsRequest, group.DeleteOffsetsResponse
)
LIST_GROUPS = Method(_group("ListGroups"), group.ListGroupsRequest, group.ListGroupsResponse)
DESCRIBE_GROUP = Method(
    _group("DescribeGroup"), group.DescribeGroupRequest, group.DescribeGroupResponse
)
DESCRIBE_LAG = Method(_group("DescribeLag"), group.DescribeLagRequest, group.DescribeLagResponse)
DELETE_GROUP = Method(_group("DeleteGroup"), group.DeleteGroupRequest, group.DeleteGroupResponse)

CONFIGURE_QUEUE = method_of(queue.ConfigureQueueRequest, queue.ConfigureQueueResponse)
# Each attempt needs a new lock id, so use `call_group_once`.
RECEIVE = method_of(queue.ReceiveRequest, queue.ReceiveResponse)
ACKNOWLEDGE = method_of(queue.AcknowledgeRequest, queue.AcknowledgeResponse)
LIST_QUEUES = method_of(queue.ListQueuesRequest, queue.ListQueuesResponse)
DESCRIBE_QUEUE = method_of(queue.DescribeQueueRequest, queue.DescribeQueueResponse)
RESET_QUEUE = method_of(queue.ResetQueueRequest, queue.ResetQueueResponse)
# A retry would fail if the first attempt has succeeded.
DELETE_QUEUE = method_of(queue.DeleteQueueRequest, queue.DeleteQueueResponse, idempotent=False)

INIT_TRANSACTIONS = Method(
    _transaction("InitTransactions"),
    transaction.InitTransactionsRequest,
    transaction.InitTransactionsResponse,
)
END_TRANSACTION = Method(
    _transaction("EndTransaction"),
    transaction.EndTransactionRequest,
    transaction.EndTransactionResponse,
)
LIST_TRANSACTIONS = Method(
    _transaction("ListTransactions"),
    transaction.ListTransactionsRequest,
    transaction.ListTransactionsResponse,
)
DESCRIBE_TRANSACTION = Method(
    _transaction("DescribeTransaction"),
    transaction.DescribeTransactionRequest,
    transaction.DescribeTransactionResponse,
)
LIST_HANGING_TRANSACTIONS = Method(
    _transaction("ListHangingTransactions"),
    transaction.ListHangingTransactionsRequest,
    transaction.ListHangingTransactionsResponse,
)
# A retry could abort the next transaction, or misreport what the first attempt did.
ABORT_TRANSACTION = Method(
    _transaction("AbortTransaction"),
    transaction.AbortTransactionRequest,
    transaction.AbortTransactionResponse,
    idempotent=False,
)
ABORT_HANGING_TRANSACTION = Method(
    _transaction("AbortHangingTransaction"),
    transaction.AbortHangingTransactionRequest,
    transaction.AbortHangingTransactionResponse,
    idempotent=False,
)

DESCRIBE_HEALTH = Method(
    _monitoring("DescribeHealth"),
    monitoring.DescribeHealthRequest,
    monitoring.DescribeHealthResponse,
)
PREVIEW_RETENTION = Method(
    _monitoring("PreviewRetention"),
    monitoring.PreviewRetentionRequest,
    monitoring.PreviewRetentionResponse,
)
DESCRIBE_TOPIC_USAGE = Method(
    _monitoring("DescribeTopicUsage"),
    monitoring.DescribeTopicUsageRequest,
    monitoring.DescribeTopicUsageResponse,
)
DESCRIBE_BACKUPS = Method(
    _monitoring("DescribeBackups"),
    monitoring.DescribeBackupsRequest,
    monitoring.DescribeBackupsResponse,
)
DESCRIBE_BROKER_USAGE = Method(
    _monitoring("DescribeBrokerUsage"),
    monitoring.DescribeBrokerUsageRequest,
    monitoring.DescribeBrokerUsageResponse,
)

DESCRIBE_CALLER = Method(
    _security("DescribeCaller"), security.DescribeCallerRequest, security.DescribeCallerResponse
)
DESCRIBE_PERMISSIONS = Method(
    _security("DescribePermissions"),
    security.DescribePermissionsRequest,
    security.DescribePermissionsResponse,
)
LIST_USERS = Method(_security("ListUsers"), security.ListUsersRequest, security.ListUsersResponse)
LIST_TOKENS = Method(
    _security("ListTokens"), security.ListTokensRequest, security.ListTokensResponse
)
CREATE_ACLS = Method(
    _security("CreateAcls"), security.CreateAclsRequest, security.CreateAclsResponse
)
LIST_ACLS = Method(_security("ListAcls"), security.ListAclsRequest, security.ListAclsResponse)
CHECK_ACCESS = Method(
    _security("CheckAccess"), security.CheckAccessRequest, security.CheckAccessResponse
)
ALTER_QUOTAS = Method(
    _security("AlterQuotas"), security.AlterQuotasRequest, security.AlterQuotasResponse
)
LIST_QUOTAS = Method(
    _security("ListQuotas"), security.ListQuotasRequest, security.ListQuotasResponse
)
# A retry could issue a second token, or misreport what the first attempt changed.
ALTER_USER = Method(
    _security("AlterUser"), security.AlterUserRequest, security.AlterUserResponse, idempotent=False
)
DELETE_USER = Method(
    _security("DeleteUser"),
    security.DeleteUserRequest,
    security.DeleteUserResponse,
    idempotent=False,
)
UNBIND_USERS = Method(
    _security("UnbindUsers"),
    security.UnbindUsersRequest,
    security.UnbindUsersResponse,
    idempotent=False,
)
CREATE_TOKEN = Method(
    _security("CreateToken"),
    security.CreateTokenRequest,
    security.CreateTokenResponse,
    idempotent=False,
)
REVOKE_TOKEN = Method(
    _security("RevokeToken"),
    security.RevokeTokenRequest,
    security.RevokeTokenResponse,
    idempotent=False,
)
DELETE_ACLS = Method(
    _security("DeleteAcls"),
    security.DeleteAclsRequest,
    security.DeleteAclsResponse,
    idempotent=False,
)
