"""Translates the requests below ``/config`` and ``/mode``. This module does no I/O."""

from collections.abc import Mapping
from typing import Any

from millstream.v1 import schema_service_pb2 as pb
from millstream_server.schemas.registry.errors import Failure
from millstream_server.schemas.rest import errors
from millstream_server.schemas.rest.request import RestRequest, Steps

_LEVELS = {
    name.removeprefix("SCHEMA_COMPATIBILITY_"): number
    for name, number in pb.SchemaCompatibility.items()
    if number
}
_MODES = {
    name.removeprefix("SCHEMA_MODE_"): number for name, number in pb.SchemaMode.items() if number
}
_LEVEL_NAMES = {number: name for name, number in _LEVELS.items()}
_MODE_NAMES = {number: name for name, number in _MODES.items()}


def get_config(request: RestRequest) -> Steps:
    """Return the compatibility level and the normalization of a subject or of the registry."""
    subject = request.scope()
    response = yield pb.GetSchemaSettingsRequest(subject=subject)
    if not subject or request.flag("defaultToGlobal"):
        return _config_fields(response.effective)
    if fields := _config_fields(response.own):
        return fields
    raise errors.rest_error(errors.NO_SUBJECT_CONFIG, _uses_global(subject, "compatibility level"))


def set_config(request: RestRequest) -> Steps:
    """Set the compatibility level or the normalization, and return the values that were set."""
    body = request.body(dict[str, Any])
    # Python's client can also send the level under the name that GET returns.
    other_level = body.pop("compatibilityLevel", None)
    level = body.pop("compatibility", None) or other_level
    normalize = body.pop("normalize", None)
    # Clients send the settings that they do not use as null or false.
    if others := sorted(name for name, value in body.items() if value):
        known = "compatibility and normalize"
        raise errors.missing_feature(f"the setting {others[0]!r}. Its settings are {known}")
    if not isinstance(normalize, bool | None):
        raise errors.rest_error(errors.WRONG_FIELD, "normalize must be true or false")
    settings = pb.SchemaSettings(normalize=normalize)
    if level is not None or normalize is None:
        settings.compatibility = _chosen("compatibility", level, _LEVELS, Failure.INVALID_LEVEL)
    yield pb.AlterSchemaSettingsRequest(subject=request.scope(), settings=settings)
    return _config_fields(settings, level_key="compatibility")


def delete_config(request: RestRequest) -> Steps:
    """Remove the compatibility level and the normalization, and return their previous values."""
    subject = request.scope()
    response = yield pb.AlterSchemaSettingsRequest(subject=subject, reset_compatibility=True)
    previous = response.previous
    if not subject:
        previous.compatibility = previous.compatibility or response.effective.compatibility
    if fields := _config_fields(previous):
        return fields
    raise Failure.UNKNOWN_SUBJECT.error(_uses_global(subject, "compatibility level"))


def get_mode(request: RestRequest) -> Steps:
    """Return the mode of a subject or of the registry."""
    subject = request.scope()
    response = yield pb.GetSchemaSettingsRequest(subject=subject)
    inherits = not subject or request.flag("defaultToGlobal")
    if mode := (response.effective if inherits else response.own).mode:
        return {"mode": _MODE_NAMES[mode]}
    raise errors.rest_error(errors.NO_SUBJECT_MODE, _uses_global(subject, "mode"))


def set_mode(request: RestRequest) -> Steps:
    """Set the mode, and return it."""
    mode = _chosen("mode", request.body(dict[str, Any]).get("mode"), _MODES, Failure.INVALID_MODE)
    yield pb.AlterSchemaSettingsRequest(
        subject=request.scope(), settings=pb.SchemaSettings(mode=mode), force=request.flag("force")
    )
    return {"mode": _MODE_NAMES[mode]}


def delete_mode(request: RestRequest) -> Steps:
    """Remove the mode, and return its previous value."""
    subject = request.scope()
    response = yield pb.AlterSchemaSettingsRequest(subject=subject, reset_mode=True)
    if subject and not response.previous.mode:
        raise Failure.UNKNOWN_SUBJECT.error(_uses_global(subject, "mode"))
    return {"mode": _MODE_NAMES[response.previous.mode or response.effective.mode]}


def _config_fields(
    settings: pb.SchemaSettings, level_key: str = "compatibilityLevel"
) -> dict[str, object]:
    fields: dict[str, object] = {}
    if settings.compatibility:
        fields[level_key] = _LEVEL_NAMES[settings.compatibility]
    if settings.HasField("normalize"):
        fields["normalize"] = settings.normalize
    return fields


def _chosen[Choice](
    field: str, value: object, choices: Mapping[str, Choice], failure: Failure
) -> Choice:
    if isinstance(value, str) and value.upper() in choices:
        return choices[value.upper()]
    raise failure.error(f'the field "{field}" must be one of {", ".join(choices)}')


def _uses_global(subject: str, setting: str) -> str:
    return f"the subject {subject!r} has no {setting} of its own, so the registry's applies"
