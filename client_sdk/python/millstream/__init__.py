"""Millstream's Python SDK: producers, consumers, search and admin clients, blocking and asyncio.

    from millstream import Consumer, Producer

    with Producer(bootstrap_servers="127.0.0.1:9092") as producer:
        producer.send_and_wait("logs", b"hello", key=b"host1")

The public interface is the names in ``__all__``; modules that begin with an underscore are private.
``millstream._errors`` has an overview of all errors. Everything but the errors is imported on first
use, so that a program loads only what it uses, and a service that needs ``millstream.record`` loads
no client.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from millstream import _errors
from millstream._errors import *  # noqa: F403 - exactly the errors of its __all__

if TYPE_CHECKING:
    from millstream._admin.alerts.types import (
        AlertBacktest,
        AlertChange,
        AlertDestination,
        AlertEvent,
        AlertFiring,
        AlertInfo,
        AlertRule,
        AlertSample,
        AlertSuggestion,
        SavedSearch,
    )
    from millstream._admin.async_admin import AsyncAdmin
    from millstream._admin.dashboards.types import Dashboard, DashboardChange, DashboardPanel
    from millstream._admin.monitoring_types import (
        ArchiveUsage,
        BackupStatus,
        BackupSummary,
        BrokerUsage,
        ClusterHealth,
        GroupLag,
        HealthFinding,
        LagReport,
        PartitionLag,
        PartitionUsage,
        PendingRetention,
        ReplicaUsage,
        RestorableTopic,
        RetentionPreview,
        TopicDeletion,
        TopicUsage,
        TopicUsageReport,
        Traffic,
        TrafficSample,
    )
    from millstream._admin.parsers.types import (
        Parser,
        ParserInfo,
        ParserSample,
        ParserTrial,
        PolicyEffect,
    )
    from millstream._admin.policies.types import (
        Policy,
        PolicyChanges,
        PolicyExample,
        PolicyInfo,
        PolicyTopicCounts,
        PolicyTrial,
    )
    from millstream._admin.queue_types import (
        DeadLetter,
        DeadLetterBacklog,
        QueueInfo,
        QueueMemberInfo,
        QueuePartitionInfo,
        QueueReport,
        QueueSetting,
    )
    from millstream._admin.record_types import (
        RecordCopy,
        RecordDescription,
        RecordPlace,
        TopicReader,
        TopicReaders,
    )
    from millstream._admin.schemas.types import (
        Schema,
        SchemaCheck,
        SchemaInfo,
        SchemaReference,
        SchemaRegistration,
        SchemaSettings,
        SchemaSettingsInfo,
        SchemaVersion,
        SchemaVersionInfo,
        SubjectInfo,
    )
    from millstream._admin.security_types import (
        AccessDecision,
        Acl,
        AclFilter,
        CallerInfo,
        CallerPermissions,
        CreatedToken,
        ProviderAccountInfo,
        ProviderUserInfo,
        QuotaEntity,
        TokenInfo,
        UserInfo,
    )
    from millstream._admin.skip_types import (
        FencedMember,
        PartitionReset,
        SkippedRecord,
        SkipPreview,
        SkipResult,
    )
    from millstream._admin.sync_admin import Admin
    from millstream._admin.transaction_types import HangingTransaction, TransactionInfo
    from millstream._admin.types import (
        BrokerInfo,
        ClusterDescription,
        ConfigValue,
        GroupChange,
        GroupDescription,
        GroupListing,
        GroupOffset,
        LogDirInfo,
        LogDirPartitionInfo,
        MemberDescription,
        NewTopic,
        OffsetInfo,
        OffsetSpec,
        PartitionReassignments,
        QuorumDescription,
        QuorumNodeInfo,
        ReassignmentInfo,
    )
    from millstream._client.cluster import NodeInfo, PartitionInfo, TopicInfo
    from millstream._client.config import (
        AdminConfig,
        ConsumerConfig,
        ProducerConfig,
        QueueConsumerConfig,
    )
    from millstream._consumer.async_consumer import AsyncConsumer
    from millstream._consumer.record import (
        ConsumerBatch,
        ConsumerRecord,
        OffsetAndMetadata,
        OffsetAndTimestamp,
        TopicPartition,
    )
    from millstream._consumer.subscription import RebalanceListener
    from millstream._consumer.sync_consumer import Consumer
    from millstream._producer.async_producer import AsyncProducer
    from millstream._producer.batch import DeliveryCallback, Durability, RecordMetadata
    from millstream._producer.receipt import AsyncReceipt, AsyncReceipts, Receipt, Receipts
    from millstream._producer.sync_producer import Producer
    from millstream._queue.async_consumer import AsyncQueueConsumer
    from millstream._queue.job import Job, RejectJob, RetryJob
    from millstream._queue.sync_consumer import QueueConsumer
    from millstream._search.async_search import AsyncSearch, async_search, async_search_counts
    from millstream._search.core_fields import CoreFields
    from millstream._search.fields import (
        FieldList,
        FieldSummary,
        FieldValue,
        async_search_fields,
        search_fields,
    )
    from millstream._search.patterns import (
        LogPattern,
        PatternExample,
        PatternList,
        Problem,
        ProblemConsequence,
        async_search_patterns,
        search_patterns,
    )
    from millstream._search.results import (
        DecodedData,
        SearchCount,
        SearchCounts,
        SearchCut,
        SearchFailure,
        SearchHit,
        SearchPage,
        SearchProgress,
    )
    from millstream._search.sync_search import Search, search, search_counts
    from millstream._search.traces import (
        Trace,
        TraceEvent,
        TraceLink,
        TraceRow,
        async_search_trace,
        search_trace,
    )
    from millstream._search.usage import LogUsage, UsageGroup, async_search_usage, search_usage
    from millstream._table_reads.reading import read_batches, read_table
    from millstream._typed.codecs.avro.avro_type import AvroType
    from millstream._typed.decoding import UndecodableRecordError
    from millstream._typed.digits import Digits
    from millstream._typed.topic import Topic

__version__ = "0.8.0.dev0"

# The module of each name. A test compares this with `__all__` and the imports above.
_MODULES = {
    "_admin.alerts.types": (
        "AlertBacktest",
        "AlertChange",
        "AlertDestination",
        "AlertEvent",
        "AlertFiring",
        "AlertInfo",
        "AlertRule",
        "AlertSample",
        "AlertSuggestion",
        "SavedSearch",
    ),
    "_admin.dashboards.types": ("Dashboard", "DashboardChange", "DashboardPanel"),
    "_admin.parsers.types": ("Parser", "ParserInfo", "ParserSample", "ParserTrial", "PolicyEffect"),
    "_admin.policies.types": (
        "Policy",
        "PolicyChanges",
        "PolicyExample",
        "PolicyInfo",
        "PolicyTopicCounts",
        "PolicyTrial",
    ),
    "_admin.schemas.types": (
        "Schema",
        "SchemaCheck",
        "SchemaInfo",
        "SchemaReference",
        "SchemaRegistration",
        "SchemaSettings",
        "SchemaSettingsInfo",
        "SchemaVersion",
        "SchemaVersionInfo",
        "SubjectInfo",
    ),
    "_admin.skip_types": (
        "FencedMember",
        "PartitionReset",
        "SkipPreview",
        "SkipResult",
        "SkippedRecord",
    ),
    "_admin.types": (
        "BrokerInfo",
        "ClusterDescription",
        "ConfigValue",
        "GroupChange",
        "GroupChange",
        "GroupDescription",
        "GroupListing",
        "GroupOffset",
        "LogDirInfo",
        "LogDirPartitionInfo",
        "MemberDescription",
        "NewTopic",
        "OffsetInfo",
        "OffsetSpec",
        "PartitionReassignments",
        "QuorumDescription",
        "QuorumNodeInfo",
        "ReassignmentInfo",
    ),
    "_admin.monitoring_types": (
        "ArchiveUsage",
        "BackupStatus",
        "BackupSummary",
        "BrokerUsage",
        "ClusterHealth",
        "GroupLag",
        "HealthFinding",
        "LagReport",
        "PartitionLag",
        "PartitionUsage",
        "PendingRetention",
        "ReplicaUsage",
        "RestorableTopic",
        "RetentionPreview",
        "TopicDeletion",
        "TopicUsage",
        "TopicUsageReport",
        "Traffic",
        "TrafficSample",
    ),
    "_admin.security_types": (
        "AccessDecision",
        "Acl",
        "AclFilter",
        "CallerInfo",
        "CallerPermissions",
        "CreatedToken",
        "ProviderAccountInfo",
        "ProviderUserInfo",
        "QuotaEntity",
        "TokenInfo",
        "UserInfo",
    ),
    "_admin.queue_types": (
        "DeadLetter",
        "DeadLetterBacklog",
        "QueueInfo",
        "QueueMemberInfo",
        "QueuePartitionInfo",
        "QueueReport",
        "QueueSetting",
    ),
    "_admin.record_types": (
        "RecordCopy",
        "RecordDescription",
        "RecordPlace",
        "TopicReader",
        "TopicReaders",
    ),
    "_admin.transaction_types": ("HangingTransaction", "TransactionInfo"),
    "_admin.async_admin": ("AsyncAdmin",),
    "_consumer.async_consumer": ("AsyncConsumer",),
    "_producer.async_producer": ("AsyncProducer",),
    "_producer.batch": ("DeliveryCallback", "Durability", "RecordMetadata"),
    "_client.cluster": ("NodeInfo", "PartitionInfo", "TopicInfo"),
    "_client.config": ("AdminConfig", "ConsumerConfig", "ProducerConfig", "QueueConsumerConfig"),
    "_producer.receipt": ("AsyncReceipt", "AsyncReceipts", "Receipt", "Receipts"),
    "_consumer.record": (
        "ConsumerBatch",
        "ConsumerRecord",
        "OffsetAndMetadata",
        "OffsetAndTimestamp",
        "TopicPartition",
    ),
    "_consumer.subscription": ("RebalanceListener",),
    "_admin.sync_admin": ("Admin",),
    "_consumer.sync_consumer": ("Consumer",),
    "_producer.sync_producer": ("Producer",),
    "_queue.async_consumer": ("AsyncQueueConsumer",),
    "_queue.job": ("Job", "RejectJob", "RetryJob"),
    "_queue.sync_consumer": ("QueueConsumer",),
    "_table_reads.reading": ("read_batches", "read_table"),
    "_typed.codecs.avro.avro_type": ("AvroType",),
    "_typed.decoding": ("UndecodableRecordError",),
    "_typed.digits": ("Digits",),
    "_typed.topic": ("Topic",),
    "_search.async_search": ("AsyncSearch", "async_search", "async_search_counts"),
    "_search.core_fields": ("CoreFields",),
    "_search.fields": (
        "FieldList",
        "FieldSummary",
        "FieldValue",
        "async_search_fields",
        "search_fields",
    ),
    "_search.patterns": (
        "LogPattern",
        "PatternExample",
        "PatternList",
        "Problem",
        "ProblemConsequence",
        "async_search_patterns",
        "search_patterns",
    ),
    "_search.results": (
        "DecodedData",
        "SearchCount",
        "SearchCounts",
        "SearchCut",
        "SearchFailure",
        "SearchHit",
        "SearchPage",
        "SearchProgress",
    ),
    "_search.sync_search": ("Search", "search", "search_counts"),
    "_search.traces": (
        "Trace",
        "TraceEvent",
        "TraceLink",
        "TraceRow",
        "async_search_trace",
        "search_trace",
    ),
    "_search.usage": ("LogUsage", "UsageGroup", "async_search_usage", "search_usage"),
}
_MODULE_OF = {name: module for module, names in _MODULES.items() for name in names}

__all__ = [
    "AccessDecision",
    "Acl",
    "AclFilter",
    "Admin",
    "AdminConfig",
    "AlertBacktest",
    "AlertChange",
    "AlertDestination",
    "AlertEvent",
    "AlertFiring",
    "AlertInfo",
    "AlertRule",
    "AlertSample",
    "AlertSuggestion",
    "ArchiveUsage",
    "AsyncAdmin",
    "AsyncConsumer",
    "AsyncProducer",
    "AsyncQueueConsumer",
    "AsyncReceipt",
    "AsyncReceipts",
    "AsyncSearch",
    "AvroType",
    "BackupStatus",
    "BackupSummary",
    "BrokerInfo",
    "BrokerUsage",
    "CallerInfo",
    "CallerPermissions",
    "ClusterDescription",
    "ClusterHealth",
    "ConfigValue",
    "Consumer",
    "ConsumerBatch",
    "ConsumerConfig",
    "ConsumerRecord",
    "CoreFields",
    "CreatedToken",
    "Dashboard",
    "DashboardChange",
    "DashboardPanel",
    "DeadLetter",
    "DeadLetterBacklog",
    "DecodedData",
    "DeliveryCallback",
    "Digits",
    "Durability",
    "FencedMember",
    "FieldList",
    "FieldSummary",
    "FieldValue",
    "GroupChange",
    "GroupDescription",
    "GroupLag",
    "GroupListing",
    "GroupOffset",
    "HangingTransaction",
    "HealthFinding",
    "Job",
    "LagReport",
    "LogDirInfo",
    "LogDirPartitionInfo",
    "LogPattern",
    "LogUsage",
    "MemberDescription",
    "NewTopic",
    "NodeInfo",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "OffsetInfo",
    "OffsetSpec",
    "Parser",
    "ParserInfo",
    "ParserSample",
    "ParserTrial",
    "PartitionInfo",
    "PartitionLag",
    "PartitionReassignments",
    "PartitionReset",
    "PartitionUsage",
    "PatternExample",
    "PatternList",
    "PendingRetention",
    "Policy",
    "PolicyChanges",
    "PolicyEffect",
    "PolicyExample",
    "PolicyInfo",
    "PolicyTopicCounts",
    "PolicyTrial",
    "Problem",
    "ProblemConsequence",
    "Producer",
    "ProducerConfig",
    "ProviderAccountInfo",
    "ProviderUserInfo",
    "QueueConsumer",
    "QueueConsumerConfig",
    "QueueInfo",
    "QueueMemberInfo",
    "QueuePartitionInfo",
    "QueueReport",
    "QueueSetting",
    "QuorumDescription",
    "QuorumNodeInfo",
    "QuotaEntity",
    "ReassignmentInfo",
    "RebalanceListener",
    "Receipt",
    "Receipts",
    "RecordCopy",
    "RecordDescription",
    "RecordMetadata",
    "RecordPlace",
    "RejectJob",
    "ReplicaUsage",
    "RestorableTopic",
    "RetentionPreview",
    "RetryJob",
    "SavedSearch",
    "Schema",
    "SchemaCheck",
    "SchemaInfo",
    "SchemaReference",
    "SchemaRegistration",
    "SchemaSettings",
    "SchemaSettingsInfo",
    "SchemaVersion",
    "SchemaVersionInfo",
    "Search",
    "SearchCount",
    "SearchCounts",
    "SearchCut",
    "SearchFailure",
    "SearchHit",
    "SearchPage",
    "SearchProgress",
    "SkipPreview",
    "SkipResult",
    "SkippedRecord",
    "SubjectInfo",
    "TokenInfo",
    "Topic",
    "TopicDeletion",
    "TopicInfo",
    "TopicPartition",
    "TopicReader",
    "TopicReaders",
    "TopicUsage",
    "TopicUsageReport",
    "Trace",
    "TraceEvent",
    "TraceLink",
    "TraceRow",
    "Traffic",
    "TrafficSample",
    "TransactionInfo",
    "UndecodableRecordError",
    "UsageGroup",
    "UserInfo",
    "__version__",
    "async_search",
    "async_search_counts",
    "async_search_fields",
    "async_search_patterns",
    "async_search_trace",
    "async_search_usage",
    "read_batches",
    "read_table",
    "search",
    "search_counts",
    "search_fields",
    "search_patterns",
    "search_trace",
    "search_usage",
]
__all__ += _errors.__all__


def __getattr__(name: str) -> Any:
    """Import a public name on its first use."""
    module = _MODULE_OF.get(name)
    if module is None:
        raise AttributeError(f"module 'millstream' has no attribute {name!r}")
    value = getattr(import_module(f"millstream.{module}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    """The public names."""
    return sorted(__all__)
