"""The metadata version: the feature gate for metadata commands and stored formats (KIP-778).

``image.metadata_version`` names the newest commands and formats that the cluster may use. It never
decreases. ``decisions/version.py`` decides when the controller raises it.

- Version 1 (releases 0.1.0 and 0.2.0) is the initial version.
- Version 2 (release 0.3.0) adds ``RaiseMetadataVersion``, the supported version in
  ``RegisterNode``, and a marker that keeps older releases from reading snapshots and the Raft log.
- Version 3 (release 0.3.0) adds credentials, ACLs and quotas, with the command ``ChangeSecurity``,
  and the owner of a request session.
- Version 4 (release 0.3.0) adds named listeners to a node's registration, and changes of the
  quorum's membership to the Raft log and its snapshots.
- Version 5 (release 0.3.0) adds transactions: the topic ``__transaction_state``, markers in logs,
  and pending offsets in ``__consumer_offsets``.
- Version 6 (release 0.4.0) adds the default retention that the cluster remembers, search
  cursors that order the lines of one millisecond by their own times, and sealed segments.
- Version 7 (release 0.4.0) adds alert rules, their destinations and saved searches, with the
  command ``ChangeCatalog`` and the topics ``__alert_state`` and ``__alert_history``.
- Version 8 (release 0.4.0) adds the archive: its id, the pointers to the partitions' manifests, and
  the tombstones of deleted topics.
- Version 9 (release 0.4.0) adds backups, restores and erasures, with the topic ``__erasures``.
- Version 10 (release 0.5.0) adds ACLs for ``@logs``, the log topics of each node, the typed
  messages of `SearchSpan`, and format 2 of sealed segments.
- Version 11 (release 0.5.0) adds parsers to the catalog.
- Version 12 (release 0.5.0) adds policies to the catalog. Every leader must apply them.
- Version 13 (release 0.5.0) adds the delays and reminders of alert rules, the kinds of
  destination after Alertmanager, and the scans for Grafana's Logs Drilldown.
- Version 14 (release 0.5.0) adds ACLs for groups of users, the logins of single sign-on, and
  dashboards.
- Version 15 (release 0.5.0) adds queues, with the topic ``__share_group_state``.
- Version 16 (release 0.6.0) adds the handover of leaders, missed trims, the accounts of single
  sign-on, the cluster's clock, the confirmation of policies, the retention of unfinished jobs, the
  version with which a cluster began, and followers that copy their leaders' sealed segments.
- Version 17 (release 0.7.0) adds masks that pass binary records, the sources of dead-letter topics,
  the fences of partitions that were reset, alert rules on consumers and health, the schema
  registry, and batches of topic writes, whose results request sessions store.
- Version 18 (release 0.8.0) adds topics whose keys follow murmur2, and the setting
  ``key.partitioner``.
"""

from collections.abc import Mapping

from millstream_protocol.errors import Reason, ServiceError

#: A node that reports no version supports only this one.
FIRST_VERSION = 1
#: The version that stores credentials, ACLs, quotas and the owners of request sessions.
SECURITY_VERSION = 3
#: The version that stores the named listeners of nodes.
LISTENERS_VERSION = 4
#: The version from which voters can be added, removed and moved.
MEMBERSHIP_VERSION = 4
#: The version from which producers can use transactions.
TRANSACTIONS_VERSION = 5
#: The version that stores the default retention.
RETENTION_VERSION = 6
#: The version from which searches sort by times that are finer than a millisecond.
FINE_ORDER_VERSION = 6
#: The version from which brokers seal segments, which older releases cannot read.
SEALING_VERSION = 6
#: The version that stores alert rules, their destinations and saved searches.
ALERTS_VERSION = 7
#: The version from which brokers use an archive.
ARCHIVE_VERSION = 8
#: The version from which a cluster can be backed up and restored, and records can be erased.
BACKUP_VERSION = 9
#: The version from which ACLs can name ``@logs``, which older releases take for a topic's name.
LOG_TOPICS_VERSION = 10
#: The version from which sealed segments store each set of headers once.
HEADER_SETS_VERSION = 10
#: The version that stores parsers.
PARSERS_VERSION = 11
#: The version that stores policies.
POLICIES_VERSION = 12
#: The version that stores the delays and reminders of rules, and the newer kinds of destination.
ALERT_OPTIONS_VERSION = 13
#: The version whose scans return the volumes, label pairs and line patterns for Logs Drilldown.
DRILLDOWN_VERSION = 13
#: The version from which ACLs can name groups of users, and single sign-on can store its logins.
SINGLE_SIGN_ON_VERSION = 14
#: The version that stores dashboards.
DASHBOARDS_VERSION = 14
#: The version from which all coordinators and leaders serve queues.
QUEUES_VERSION = 15
#: The version from which leaders hand over before planned moves, and missed trims are recorded.
HANDOVER_VERSION = 16
#: The version from which every leader can back up a log without new references to the archive.
UNSHARED_BACKUP_VERSION = 16
#: The version that binds the users of single sign-on to their issuer and subject.
IDENTITY_VERSION = 16
#: The version that stores the cluster's time, and the jumps of its clock.
CLOCK_VERSION = 16
#: The version from which all nodes know own values, ``@duration_ms`` and sealed format 4.
FIELDS_VERSION = 16
#: The version that stores a revision for every item of the catalog.
REVISIONS_VERSION = 16
#: The version from which all brokers keep the unfinished jobs of protected topics.
QUEUE_RETENTION_VERSION = 16
#: A cluster that began with at least this version stores spans without a setting.
TRACES_VERSION = 16
#: The version from which followers wait for the segments that their leaders seal.
SEALED_COPIES_VERSION = 16
#: The version from which every broker's erasure follows the setting ``dead.letter.sources``.
DEAD_LETTER_SOURCES_VERSION = 17
#: The version that stores whether a mask passes binary records.
PASS_BINARY_VERSION = 17
#: The version from which every controller decides a ``TopicBatch``.
TOPIC_BATCHES_VERSION = 17
#: The version from which every coordinator keeps the fence of a partition that was reset.
PARTITION_RESETS_VERSION = 17
#: The version from which every broker evaluates alert rules on consumers and health.
OBSERVING_RULES_VERSION = 17
#: The version from which no leader drops or samples dead letters.
KEPT_DEAD_LETTERS_VERSION = 17
#: The version that stores the schema registry.
SCHEMAS_VERSION = 17
#: The version from which every leader can name the folders of an exception's frames.
FRAME_FOLDERS_VERSION = 17
#: The version from which every broker follows the hash of a topic's keys.
KEY_HASH_VERSION = 18
#: The lowest version at which a cluster runs. A controller raises a lower one when it starts.
OLDEST_VERSION = 17
#: The highest version that this software supports.
LATEST_VERSION = 18

#: The metadata version that introduced each field of ``MetadataCommand.kind``.
COMMAND_VERSIONS: Mapping[str, int] = {
    "controller_elected": 1,
    "register_node": 1,
    "fence_node": 1,
    "unfence_node": 1,
    "drain_node": 1,
    "unregister_node": 1,
    "take_log_directory_offline": 1,
    "add_topic": 1,
    "remove_topic": 1,
    "add_partitions": 1,
    "change_topic_configs": 1,
    "change_partition": 1,
    "remove_damaged_replica": 1,
    "note_recovered_log": 1,
    "elect_leader": 1,
    "reassign_partition": 1,
    "cancel_reassignment": 1,
    "change_decommissioning": 1,
    "change_reassignment_throttle": 1,
    "take_producer_id": 1,
    "open_session": 1,
    "expire_sessions": 1,
    "raise_metadata_version": 2,
    "change_security": SECURITY_VERSION,
    "set_node_listeners": LISTENERS_VERSION,
    "report_retention": RETENTION_VERSION,
    "confirm_retention": RETENTION_VERSION,
    "change_catalog": ALERTS_VERSION,
    "change_schemas": SCHEMAS_VERSION,
    "bind_archive": ARCHIVE_VERSION,
    "commit_archive_pointers": ARCHIVE_VERSION,
    "forget_deleted_topics": ARCHIVE_VERSION,
    "change_backups": BACKUP_VERSION,
    "attach_sources": BACKUP_VERSION,
    "set_node_log_topics": LOG_TOPICS_VERSION,
    "complete_handover": HANDOVER_VERSION,
    "record_trim": HANDOVER_VERSION,
    "set_clock": CLOCK_VERSION,
}


class NewerMetadataError(Exception):
    """The cluster uses metadata that this software does not support. The node must stop: if it
    skipped that metadata, its image would diverge from the images of the other nodes."""

    def __init__(self, found: str) -> None:
        super().__init__(
            f"the cluster uses {found}, but this release of Millstream supports only metadata "
            f"versions up to {LATEST_VERSION}: upgrade this node"
        )


def describe_too_old(version: int) -> str:
    """Return the upgrade step for a node that has met a running cluster of this version."""
    return (
        f"the running cluster is at metadata version {version}, and a rolling upgrade to this "
        f"release needs version {OLDEST_VERSION}. Start this node with its previous release again. "
        "Then upgrade all nodes to 0.7.0 without metadata.version.max, or stop all nodes and "
        "upgrade them together"
    )


def check_supported(version: int) -> None:
    """Raise NewerMetadataError if this software does not support the version."""
    if version > LATEST_VERSION:
        raise NewerMetadataError(f"metadata version {version}")


def check_transactions_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if a cluster with this version cannot have transactions."""
    check_allowed("transactions", TRANSACTIONS_VERSION, version)


def check_backups_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if this version has no backups, restores and erasures."""
    check_allowed("backups, restores and erasures", BACKUP_VERSION, version)


def check_parsers_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if a cluster with this version cannot store parsers."""
    check_allowed("parsers", PARSERS_VERSION, version)


def check_policies_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if a cluster with this version cannot store policies."""
    check_allowed("policies", POLICIES_VERSION, version)


def check_policy_confirmations_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if some leader may read lines as version 0.5.0 does."""
    check_allowed("confirmations of policies", FIELDS_VERSION, version)


def check_alert_options_allowed(options: str, version: int) -> None:
    """Raise ServiceError UNSUPPORTED if this version cannot store the named options of alerts."""
    check_allowed(options, ALERT_OPTIONS_VERSION, version)


def check_drilldown_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if some leader may not know the scans for Logs Drilldown."""
    check_allowed("Loki's volumes, detected labels and patterns", DRILLDOWN_VERSION, version)


def check_single_sign_on_allowed(features: str, version: int) -> None:
    """Raise ServiceError UNSUPPORTED if this version has no groups of users and no such logins."""
    check_allowed(features, SINGLE_SIGN_ON_VERSION, version)


def check_dashboards_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if a cluster with this version cannot store dashboards."""
    check_allowed("dashboards", DASHBOARDS_VERSION, version)


def check_queues_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if a cluster with this version cannot have queues."""
    check_allowed("queues", QUEUES_VERSION, version)


def check_clock_jumps_allowed(version: int) -> None:
    """Raise ServiceError UNSUPPORTED if this version cannot store the jumps of a clock."""
    check_allowed("backups of a cluster whose clock has jumped", CLOCK_VERSION, version)


def check_allowed(features: str, needed: int, version: int) -> None:
    """Raise ServiceError UNSUPPORTED below the needed version. ``features`` is in the plural."""
    if version < needed:
        raise ServiceError(
            Reason.UNSUPPORTED,
            f"{features} need metadata version {needed}, but the cluster has "
            f"version {version}: start and upgrade all nodes, and check their metadata.version.max",
        )


def highest_allowed(configured_max: int) -> int:
    """Return the highest version of a node with this ``metadata.version.max``; 0 is no limit."""
    return min(configured_max or LATEST_VERSION, LATEST_VERSION)
