"""The services of a node with their real rows, and with handlers that a test supplies."""

import importlib
import pkgutil
from collections.abc import Callable
from types import ModuleType
from typing import Any

from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from msgspec.structs import replace

from millstream_server.alerts.evaluator.evaluation import ALERT_EVALUATOR_SERVICE
from millstream_server.alerts.serving.saved_searches import SAVED_SEARCH_SERVICE
from millstream_server.alerts.serving.servicer import ALERT_SERVICE
from millstream_server.backup.broker.continuous.servicer import CONTINUOUS_BACKUP_SERVICE
from millstream_server.backup.broker.cuts.servicer import BACKUP_SERVICE, CAPTURE_SERVICE
from millstream_server.backup.broker.restoring.servicer import RESTORE_SERVICE
from millstream_server.broker.disk_space.servicer import DISK_SERVICE
from millstream_server.broker.monitoring.own_usage import USAGE_SERVICE
from millstream_server.broker.monitoring.servicer import MONITORING_SERVICE
from millstream_server.broker.replication.servicer import REPLICATION_SERVICE
from millstream_server.broker.servicer import BROKER_SERVICE
from millstream_server.broker.transactions.servicer import MARKER_SERVICE
from millstream_server.cluster.groups.group_front import GROUP_SERVICE
from millstream_server.cluster.serving.metadata_servicer import METADATA_SERVICE
from millstream_server.cluster.transactions.servicer import TRANSACTION_SERVICE
from millstream_server.coordinator.serving.transaction_commits import PENDING_OFFSETS_SERVICE
from millstream_server.coordinator.transactions.calls import TRANSACTION_COORDINATOR_SERVICE
from millstream_server.dashboards.servicer import DASHBOARD_SERVICE
from millstream_server.erasure.broker.servicer import BROKER_ERASURE_SERVICE, ERASURE_SERVICE
from millstream_server.logs.ingestion.loki.receiver import LOKI_PUSH_SERVICE
from millstream_server.logs.ingestion.text.receiver import TEXT_UPLOAD_SERVICE
from millstream_server.metadata.servicer import CONTROLLER_SERVICE, RAFT_SERVICE
from millstream_server.parser_service.servicer import PARSER_SERVICE
from millstream_server.policies.broker.brokers import BROKER_POLICY_SERVICE
from millstream_server.policies.serving.servicer import POLICY_SERVICE
from millstream_server.queues.broker.servicer import QUEUE_LOG_SERVICE
from millstream_server.queues.serving.front import QUEUE_SERVICE
from millstream_server.records.broker.servicer import RECORD_SERVICE
from millstream_server.records.own_readers import READER_SERVICE
from millstream_server.runtime.rpc.rows import ServiceRows
from millstream_server.schemas.serving.servicer import SCHEMA_SERVICE
from millstream_server.sealing.broker.copies.servicer import SEALED_COPY_SERVICE
from millstream_server.search.broker.servicer import (
    PARTITION_SEARCH_SERVICE,
    SEARCH_SERVICE,
)
from millstream_server.search.loki.service import LOKI_QUERY_SERVICE
from millstream_server.security.serving.servicer import SECURITY_SERVICE
from millstream_server.security.single_sign_on.servicer import LOGIN_SERVICE

PUBLIC_SERVICES = (
    ALERT_SERVICE,
    BACKUP_SERVICE,
    BROKER_SERVICE,
    ERASURE_SERVICE,
    GROUP_SERVICE,
    TEXT_UPLOAD_SERVICE,
    LOGIN_SERVICE,
    LOKI_PUSH_SERVICE,
    LOKI_QUERY_SERVICE,
    METADATA_SERVICE,
    MONITORING_SERVICE,
    PARSER_SERVICE,
    POLICY_SERVICE,
    QUEUE_SERVICE,
    RECORD_SERVICE,
    RESTORE_SERVICE,
    SAVED_SEARCH_SERVICE,
    DASHBOARD_SERVICE,
    SCHEMA_SERVICE,
    SEARCH_SERVICE,
    SECURITY_SERVICE,
    TRANSACTION_SERVICE,
)
INTERNAL_SERVICES = (
    CAPTURE_SERVICE,
    CONTROLLER_SERVICE,
    MARKER_SERVICE,
    PARTITION_SEARCH_SERVICE,
    PENDING_OFFSETS_SERVICE,
    QUEUE_LOG_SERVICE,
    RAFT_SERVICE,
    READER_SERVICE,
    REPLICATION_SERVICE,
    SEALED_COPY_SERVICE,
    TRANSACTION_COORDINATOR_SERVICE,
    USAGE_SERVICE,
    CONTINUOUS_BACKUP_SERVICE,
    DISK_SERVICE,
    BROKER_ERASURE_SERVICE,
    BROKER_POLICY_SERVICE,
    ALERT_EVALUATOR_SERVICE,
)


def services_of(package: ModuleType) -> list[ServiceDescriptor]:
    """Return the descriptors of all services in a package of generated modules."""
    modules = [
        importlib.import_module(f"{package.__name__}.{module.name}")
        for module in pkgutil.iter_modules(package.__path__)
        if module.name.endswith("_pb2")
    ]
    return [
        service for module in modules for service in module.DESCRIPTOR.services_by_name.values()
    ]


def with_handlers(
    service: ServiceRows, handler_of: Callable[[MethodDescriptor], Any]
) -> ServiceRows:
    """Return a service with the same rows, except for their handlers."""
    methods = service.descriptor.methods_by_name
    rows = [replace(row, handler=handler_of(methods[name])) for name, row in service.rows.items()]
    return ServiceRows(service.descriptor, *rows)
