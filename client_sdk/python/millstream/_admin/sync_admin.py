"""``Admin``: manages topics, groups and records, without an event loop."""

from collections.abc import Mapping
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._admin.async_admin import AsyncAdmin
from millstream._client.clock import Clock
from millstream._client.loop_thread import LoopThread, blocking
from millstream._client.options import AdminOptions
from millstream._client.retry import Random


class Admin:
    """Manages the topics, groups, nodes, alerts and security of a cluster. It is thread-safe.

    The constructor connects to the cluster. It raises InvalidConfigError, and UnavailableError or
    TimedOutError if no broker responds. Use the client in a ``with`` statement, or call ``close``.

    A method that takes several items tries all of them. It then raises the first error, whose
    ``failures`` attribute holds all errors. Every method may also raise ClientClosedError, or
    TimedOutError after default.api.timeout.ms.
    """

    def __init__(
        self,
        config: Mapping[str, Any] | None = None,
        /,
        *,
        clock: Clock | None = None,
        chance: Random | None = None,
        **options: Unpack[AdminOptions],
    ) -> None:
        self._client = AsyncAdmin(config, clock=clock, chance=chance, **options)
        self._thread = LoopThread()
        self._thread.end_with(self)
        self._thread.begin(self._client.start())

    @classmethod
    def from_config(cls, config: Mapping[str, Any], **options: Unpack[AdminOptions]) -> Self:
        """Create an admin client from a mapping of Kafka-style settings."""
        return cls(config, **options)

    def close(self) -> None:
        """Close all connections. It is safe to call this more than once."""
        self._thread.end(self._client.close())

    def __enter__(self) -> Self:
        """Return the client, which is already connected."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close all connections."""
        self.close()

    create_topics = blocking(AsyncAdmin.create_topics)
    delete_topics = blocking(AsyncAdmin.delete_topics)
    list_topics = blocking(AsyncAdmin.list_topics)
    describe_topics = blocking(AsyncAdmin.describe_topics)
    create_partitions = blocking(AsyncAdmin.create_partitions)
    wait_for_topics = blocking(AsyncAdmin.wait_for_topics)
    describe_configs = blocking(AsyncAdmin.describe_configs)
    alter_configs = blocking(AsyncAdmin.alter_configs)
    preview_retention = blocking(AsyncAdmin.preview_retention)
    confirm_retention = blocking(AsyncAdmin.confirm_retention)
    accept_clock = blocking(AsyncAdmin.accept_clock)

    describe_cluster = blocking(AsyncAdmin.describe_cluster)
    describe_quorum = blocking(AsyncAdmin.describe_quorum)
    add_voter = blocking(AsyncAdmin.add_voter)
    remove_voter = blocking(AsyncAdmin.remove_voter)
    move_voter = blocking(AsyncAdmin.move_voter)
    describe_brokers = blocking(AsyncAdmin.describe_brokers)
    decommission_broker = blocking(AsyncAdmin.decommission_broker)
    drain_broker = blocking(AsyncAdmin.drain_broker)
    unregister_node = blocking(AsyncAdmin.unregister_node)

    elect_leaders = blocking(AsyncAdmin.elect_leaders)
    alter_partition_reassignments = blocking(AsyncAdmin.alter_partition_reassignments)
    list_partition_reassignments = blocking(AsyncAdmin.list_partition_reassignments)
    describe_log_dirs = blocking(AsyncAdmin.describe_log_dirs)

    describe_health = blocking(AsyncAdmin.describe_health)
    describe_topic_usage = blocking(AsyncAdmin.describe_topic_usage)
    describe_broker_usage = blocking(AsyncAdmin.describe_broker_usage)
    describe_backups = blocking(AsyncAdmin.describe_backups)
    describe_lag = blocking(AsyncAdmin.describe_lag)

    list_groups = blocking(AsyncAdmin.list_groups)
    describe_groups = blocking(AsyncAdmin.describe_groups)
    delete_groups = blocking(AsyncAdmin.delete_groups)
    list_group_offsets = blocking(AsyncAdmin.list_group_offsets)
    alter_group_offsets = blocking(AsyncAdmin.alter_group_offsets)
    reset_group_offsets = blocking(AsyncAdmin.reset_group_offsets)
    reset_partition = blocking(AsyncAdmin.reset_partition)
    preview_skip = blocking(AsyncAdmin.preview_skip)
    skip_record = blocking(AsyncAdmin.skip_record)
    delete_group_offsets = blocking(AsyncAdmin.delete_group_offsets)

    list_offsets = blocking(AsyncAdmin.list_offsets)
    delete_records = blocking(AsyncAdmin.delete_records)
    resume_archiving = blocking(AsyncAdmin.resume_archiving)

    list_readers = blocking(AsyncAdmin.list_readers)
    describe_record = blocking(AsyncAdmin.describe_record)
    resend_record = blocking(AsyncAdmin.resend_record)

    list_queues = blocking(AsyncAdmin.list_queues)
    describe_queue = blocking(AsyncAdmin.describe_queue)
    alter_queue = blocking(AsyncAdmin.alter_queue)
    reset_queue = blocking(AsyncAdmin.reset_queue)
    purge_queue = blocking(AsyncAdmin.purge_queue)
    delete_queue = blocking(AsyncAdmin.delete_queue)
    list_dead_letters = blocking(AsyncAdmin.list_dead_letters)
    retry_dead_letters = blocking(AsyncAdmin.retry_dead_letters)
    mark_dead_letters_retried = blocking(AsyncAdmin.mark_dead_letters_retried)

    list_transactions = blocking(AsyncAdmin.list_transactions)
    describe_transaction = blocking(AsyncAdmin.describe_transaction)
    abort_transaction = blocking(AsyncAdmin.abort_transaction)
    list_hanging_transactions = blocking(AsyncAdmin.list_hanging_transactions)
    abort_hanging_transaction = blocking(AsyncAdmin.abort_hanging_transaction)

    describe_caller = blocking(AsyncAdmin.describe_caller)
    describe_permissions = blocking(AsyncAdmin.describe_permissions)
    alter_user = blocking(AsyncAdmin.alter_user)
    delete_user = blocking(AsyncAdmin.delete_user)
    list_users = blocking(AsyncAdmin.list_users)
    list_provider_users = blocking(AsyncAdmin.list_provider_users)
    list_provider_accounts = blocking(AsyncAdmin.list_provider_accounts)
    unbind_users = blocking(AsyncAdmin.unbind_users)
    create_token = blocking(AsyncAdmin.create_token)
    revoke_token = blocking(AsyncAdmin.revoke_token)
    list_tokens = blocking(AsyncAdmin.list_tokens)
    create_acls = blocking(AsyncAdmin.create_acls)
    delete_acls = blocking(AsyncAdmin.delete_acls)
    list_acls = blocking(AsyncAdmin.list_acls)
    list_acl_sources = blocking(AsyncAdmin.list_acl_sources)
    check_access = blocking(AsyncAdmin.check_access)
    alter_quotas = blocking(AsyncAdmin.alter_quotas)
    list_quotas = blocking(AsyncAdmin.list_quotas)

    create_alert = blocking(AsyncAdmin.create_alert)
    apply_alerts = blocking(AsyncAdmin.apply_alerts)
    create_recommended_alerts = blocking(AsyncAdmin.create_recommended_alerts)
    list_alerts = blocking(AsyncAdmin.list_alerts)
    describe_alert = blocking(AsyncAdmin.describe_alert)
    test_alert = blocking(AsyncAdmin.test_alert)
    mute_alert = blocking(AsyncAdmin.mute_alert)
    unmute_alert = blocking(AsyncAdmin.unmute_alert)
    forget_alert_groups = blocking(AsyncAdmin.forget_alert_groups)
    delete_alert = blocking(AsyncAdmin.delete_alert)
    list_alert_history = blocking(AsyncAdmin.list_alert_history)
    list_alert_destinations = blocking(AsyncAdmin.list_alert_destinations)
    test_alert_destination = blocking(AsyncAdmin.test_alert_destination)
    delete_alert_destination = blocking(AsyncAdmin.delete_alert_destination)
    save_search = blocking(AsyncAdmin.save_search)
    list_saved_searches = blocking(AsyncAdmin.list_saved_searches)
    delete_saved_search = blocking(AsyncAdmin.delete_saved_search)
    apply_dashboards = blocking(AsyncAdmin.apply_dashboards)
    list_dashboards = blocking(AsyncAdmin.list_dashboards)
    describe_dashboard = blocking(AsyncAdmin.describe_dashboard)
    delete_dashboard = blocking(AsyncAdmin.delete_dashboard)
    create_parser = blocking(AsyncAdmin.create_parser)
    apply_parsers = blocking(AsyncAdmin.apply_parsers)
    list_parsers = blocking(AsyncAdmin.list_parsers)
    describe_parser = blocking(AsyncAdmin.describe_parser)
    test_parser = blocking(AsyncAdmin.test_parser)
    preview_parsers = blocking(AsyncAdmin.preview_parsers)
    preview_parser_deletion = blocking(AsyncAdmin.preview_parser_deletion)
    delete_parser = blocking(AsyncAdmin.delete_parser)
    create_policy = blocking(AsyncAdmin.create_policy)
    apply_policies = blocking(AsyncAdmin.apply_policies)
    list_policies = blocking(AsyncAdmin.list_policies)
    describe_policy = blocking(AsyncAdmin.describe_policy)
    test_policy = blocking(AsyncAdmin.test_policy)
    delete_policy = blocking(AsyncAdmin.delete_policy)
    list_detectors = blocking(AsyncAdmin.list_detectors)
    hash_value = blocking(AsyncAdmin.hash_value)

    register_schema = blocking(AsyncAdmin.register_schema)
    look_up_schema = blocking(AsyncAdmin.look_up_schema)
    check_schema = blocking(AsyncAdmin.check_schema)
    describe_schema = blocking(AsyncAdmin.describe_schema)
    describe_schema_version = blocking(AsyncAdmin.describe_schema_version)
    list_subjects = blocking(AsyncAdmin.list_subjects)
    describe_subject = blocking(AsyncAdmin.describe_subject)
    delete_schemas = blocking(AsyncAdmin.delete_schemas)
    describe_schema_settings = blocking(AsyncAdmin.describe_schema_settings)
    alter_schema_settings = blocking(AsyncAdmin.alter_schema_settings)
    import_schemas = blocking(AsyncAdmin.import_schemas)
