"""The schema registry's state. Images share the messages, so they must never be modified."""

import re
import zlib
from collections import ChainMap
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import cast

from msgspec import Struct, field

from millstream.v1.schema_service_pb2 import SchemaSettings
from millstream_metadata.mappings import updated
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.schema_record_pb2 import (
    ChangeSchemas,
    SchemaContent,
    SchemaRecord,
    SubjectRecord,
)

# The subjects of Confluent's TopicNameStrategy and TopicRecordNameStrategy.
_TOPIC_SUBJECT = re.compile(r"(?P<topic>[\w.-]+)-[A-Za-z_][\w.]*", re.ASCII)
# Small messages stay in the processor's caches, and let other threads run between them.
_ENCODED_AT_ONCE = 64


def topic_of(subject: str) -> str:
    """Return the topic to which a subject belongs, and whose ACLs apply to it."""
    match = _TOPIC_SUBJECT.fullmatch(subject)
    return match["topic"] if match else subject


def content_of(record: SchemaRecord) -> SchemaContent:
    """Return the decompressed content of a schema."""
    return SchemaContent.FromString(zlib.decompress(record.content))


def compressed(content: SchemaContent) -> bytes:
    """Return the value of ``SchemaRecord.content``."""
    return zlib.compress(content.SerializeToString(deterministic=True))


class SchemaRegistry(Struct, frozen=True, dict=True):
    """All schemas by id, and all subjects by name."""

    #: The number of changes so far.
    revision: int = 0
    #: The next id, which is valid only under the controller with this epoch. Both are zero until
    #: the first allocation, and after a restore.
    next_id: int = 0
    next_id_epoch: int = 0
    settings: SchemaSettings = field(default_factory=SchemaSettings)
    schemas: Mapping[int, SchemaRecord] = field(default_factory=dict)
    subjects: Mapping[str, SubjectRecord] = field(default_factory=dict)
    #: The lowest id with each GUID. Imports can give the same schema several ids.
    ids_by_guid: Mapping[bytes, int] = field(default_factory=dict)

    @classmethod
    def decode(cls, data: bytes) -> "SchemaRegistry":
        """Return the registry of ``encoded``. Raises DecodeError."""
        snapshot = ChangeSchemas.FromString(data)
        # Lists are much faster to iterate over than repeated fields.
        schemas = {schema.id: schema for schema in snapshot.schemas[:]}
        return cls(
            snapshot.revision,
            snapshot.next_id,
            snapshot.next_id_epoch,
            snapshot.settings,
            schemas,
            {subject.name: subject for subject in snapshot.subjects[:]},
            {schema.guid: schema_id for schema_id, schema in reversed(schemas.items())},
        )

    @cached_property
    def encoded(self) -> bytes:
        """The serialised ``ChangeSchemas`` that builds this registry from an empty one. Equal
        registries have equal bytes. Snapshots and backups share them until the next change."""
        head = ChangeSchemas(
            revision=self.revision,
            next_id=self.next_id,
            next_id_epoch=self.next_id_epoch,
            settings=self.settings,
        )
        pieces = [head.SerializeToString()]
        for field_name, records in (
            ("schemas", [self.schemas[schema_id] for schema_id in sorted(self.schemas)]),
            ("subjects", [self.subjects[name] for name in sorted(self.subjects)]),
        ):
            for start in range(0, len(records), _ENCODED_AT_ONCE):
                piece = ChangeSchemas()
                getattr(piece, field_name).extend(records[start : start + _ENCODED_AT_ONCE])
                pieces.append(piece.SerializeToString())
        return b"".join(pieces)

    def subjects_of(self, topic: str) -> dict[str, SubjectRecord]:
        """Return the subjects that belong to a topic, by name."""
        return {
            name: subject
            for name, subject in self.subjects.items()
            if name.startswith(topic) and topic_of(name) == topic
        }

    def changed(self, change: ChangeSchemas) -> "SchemaRegistry":
        """Return the registry after a change. It ignores the schemas that it has already. Raises
        ServiceError if the change would give an id or a GUID a second meaning."""
        schemas, ids_by_guid = self._additions(change.schemas)
        kept = {subject.name: _detached(subject) for subject in change.subjects if _exists(subject)}
        removed = [subject.name for subject in change.subjects if subject.name not in kept]
        return SchemaRegistry(
            change.revision,
            change.next_id or self.next_id,
            change.next_id_epoch or self.next_id_epoch,
            _detached(change.settings) if change.HasField("settings") else self.settings,
            updated(self.schemas, (), schemas),
            updated(self.subjects, removed, kept),
            updated(self.ids_by_guid, (), ids_by_guid),
        )

    def _additions(
        self, records: Iterable[SchemaRecord]
    ) -> tuple[dict[int, SchemaRecord], dict[bytes, int]]:
        added: dict[int, SchemaRecord] = {}
        added_ids: dict[bytes, int] = {}
        schemas = ChainMap(added, cast("dict[int, SchemaRecord]", self.schemas))
        for record in records:
            known = schemas.get(record.id)
            if known is not None:
                if known.digest != record.digest:
                    raise _second_meaning(f"the id {record.id}")
                continue
            twin_id = added_ids.get(record.guid, self.ids_by_guid.get(record.guid))
            if twin_id is not None and schemas[twin_id].digest != record.digest:
                raise _second_meaning(f"the GUID {record.guid.hex()}")
            added[record.id] = _detached(record)
            if twin_id is None or record.id < twin_id:
                added_ids[record.guid] = record.id
        return added, added_ids


def _exists(subject: SubjectRecord) -> bool:
    return bool(subject.versions or subject.settings.ByteSize())


def _detached[Message: (SchemaRecord, SchemaSettings, SubjectRecord)](message: Message) -> Message:
    """Return a copy, because a part of a message keeps all of it in memory. Each schema would
    otherwise keep the list of versions that its subject had when it was registered."""
    copy = type(message)()
    copy.CopyFrom(message)
    return copy


def _second_meaning(name: str) -> ServiceError:
    return ServiceError(Reason.RESOURCE_ALREADY_EXISTS, f"{name} already names another schema")
