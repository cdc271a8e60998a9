"""The calls of ``SchemaService``."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any
from uuid import UUID

from millstream._admin.catalog_calls import call_for
from millstream._admin.operation import Operation
from millstream._admin.schemas import messages
from millstream._admin.schemas.types import (
    Schema,
    SchemaCheck,
    SchemaInfo,
    SchemaRegistration,
    SchemaSettings,
    SchemaSettingsInfo,
    SchemaVersion,
    SchemaVersionInfo,
    SubjectInfo,
)
from millstream._client import schema_methods as methods
from millstream._errors import InvalidRequestError
from millstream.shared.schema_choices import LEVELS


async def register_schema(
    operation: Operation,
    subject: str,
    schema: Schema,
    *,
    normalize: bool,
    schema_id: int | None,
    version: int | None,
) -> SchemaRegistration:
    """Add a schema to a subject, unless the subject has it."""
    response = await call_for(
        operation,
        methods.REGISTER_SCHEMA,
        subject=subject,
        schema=messages.schema_message(schema),
        normalize=normalize,
        id=schema_id,
        version=version,
    )
    return SchemaRegistration(messages.version_of(response.version), response.created)


async def look_up_schema(
    operation: Operation, subject: str, schema: Schema, **options: bool
) -> SchemaVersion:
    """Return the version of a subject that has a schema."""
    content = messages.schema_message(schema)
    response = await call_for(
        operation, methods.LOOK_UP_SCHEMA, subject=subject, schema=content, **options
    )
    return messages.version_of(response.version)


async def check_schema(
    operation: Operation,
    subject: str,
    schema: Schema,
    *,
    normalize: bool,
    version: int | None,
    compatibility: str | None,
) -> SchemaCheck:
    """Test whether a schema could be registered."""
    response = await call_for(
        operation,
        methods.CHECK_SCHEMA,
        subject=subject,
        schema=messages.schema_message(schema),
        normalize=normalize,
        version=messages.version_number(version) or None,
        compatibility=LEVELS.number_of(compatibility),
    )
    level = LEVELS.name_of(response.compatibility)
    return SchemaCheck(tuple(response.problems), level, response.registered_version or None)


async def describe_schema(
    operation: Operation, key: int | str | UUID, **options: bool
) -> SchemaInfo:
    """Return the schema with an id or a GUID."""
    named: dict[str, Any] = (
        {"id": key} if isinstance(key, int) else {"guid": messages.guid_bytes(key)}
    )
    response = await call_for(
        operation, methods.GET_SCHEMA, include_versions=True, **named, **options
    )
    return messages.info_of(response)


async def describe_schema_version(
    operation: Operation, subject: str, version: int | None, **options: bool
) -> SchemaVersionInfo:
    """Return one version of a subject."""
    number = messages.version_number(version)
    response = await call_for(
        operation, methods.GET_SCHEMA_VERSION, subject=subject, version=number, **options
    )
    return SchemaVersionInfo(
        messages.version_of(response.version),
        messages.schema_of(response.version.schema),
        tuple(response.referenced_by),
    )


async def list_subjects(operation: Operation, **filters: Any) -> list[SubjectInfo]:
    """Return the subjects of all pages. A large subject continues on the next page."""
    subjects: dict[str, SubjectInfo] = {}
    token = ""
    while True:
        page = await call_for(operation, methods.LIST_SUBJECTS, page_token=token, **filters)
        for part in map(messages.subject_of, page.subjects):
            earlier = subjects[part.name].versions if part.name in subjects else ()
            subjects[part.name] = replace(part, versions=earlier + part.versions)
        token = page.next_page_token
        if not token:
            return list(subjects.values())


async def describe_subject(operation: Operation, subject: str, **options: bool) -> SubjectInfo:
    """Return one subject."""
    if not subject:  # The request would select all subjects.
        raise InvalidRequestError("the subject must not be empty")
    return (await list_subjects(operation, subject=subject, **options))[0]


async def delete_schemas(
    operation: Operation, subject: str, version: int | None, permanent: bool
) -> list[int]:
    """Delete one version, or all for None, and return their numbers."""
    response = await call_for(
        operation,
        methods.DELETE_SCHEMAS,
        subject=subject,
        version=messages.version_number(version) or None,
        permanent=permanent,
    )
    return list(response.versions)


async def describe_schema_settings(operation: Operation, subject: str) -> SchemaSettingsInfo:
    """Return the settings of a subject or of the registry."""
    response = await call_for(operation, methods.GET_SCHEMA_SETTINGS, subject=subject)
    return SchemaSettingsInfo(
        messages.settings_of(response.own), messages.settings_of(response.effective)
    )


async def alter_schema_settings(
    operation: Operation, subject: str, settings: SchemaSettings, **options: bool
) -> SchemaSettings:
    """Change settings, and return the values that apply now."""
    response = await call_for(
        operation,
        methods.ALTER_SCHEMA_SETTINGS,
        subject=subject,
        settings=messages.settings_message(settings),
        **options,
    )
    return messages.settings_of(response.effective)


async def import_schemas(
    operation: Operation, versions: Iterable[SchemaVersion], validate_only: bool
) -> int:
    """Add versions with their ids, and return the number of new ones."""
    response = await call_for(
        operation,
        methods.IMPORT_SCHEMAS,
        versions=list(map(messages.version_message, versions)),
        validate_only=validate_only,
    )
    return response.created
