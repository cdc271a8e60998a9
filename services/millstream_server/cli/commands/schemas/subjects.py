"""Finds the subject and the version that a user means. People usually name a topic instead."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from millstream.shared.wording import plural
from millstream_server.cli.invocation.failures import CommandError, UsageError, exit_code_of
from millstream_server.cli.invocation.suggestions import suggest_name

if TYPE_CHECKING:
    from millstream import Admin, SchemaVersion, SubjectInfo

_SUFFIXES = ("-value", "-key")
_SUBJECTS_NAMED = 5


def subject_name(admin: "Admin", name: str, *, key: bool = False, exact: bool = False) -> str:
    """Return the subject that a name means. It need not exist. Raises UsageError."""
    if not name:
        raise UsageError("the subject must not be empty")
    if key and exact:
        raise UsageError("--key cannot be combined with --exact")
    if exact:
        return name
    own = f"{name}-key" if key else f"{name}-value"
    known = first_known(admin, (own,) if key else (name, own))
    return known or (name if name.endswith("-key" if key else _SUFFIXES) else own)


def first_known(admin: "Admin", names: Sequence[str]) -> str:
    """Return the first of some names that is a visible subject, or ``""``. Deleted subjects come
    last. All names begin with the first."""
    similar = admin.list_subjects(prefix=names[0], include_deleted=True)
    live = {subject.name for subject in similar if live_versions(subject)}
    every = {subject.name for subject in similar}
    return next((name for known in (live, every) for name in names if name in known), "")


def is_typed_topic(admin: "Admin", name: str) -> bool:
    """Return True if a name is meant as ``MODULE:NAME``. A subject may have a colon too."""
    return ":" in name and not first_known(admin, (name, f"{name}-value", f"{name}-key"))


def check_visible(admin: "Admin", name: str) -> None:
    """Raise PermissionDeniedError unless the user may look up a topic, or a topic's subject."""
    admin.describe_schema_settings(name if name.endswith(_SUFFIXES) else f"{name}-value")


def existing_subject(
    admin: "Admin", name: str, *, key: bool = False, exact: bool = False
) -> "SubjectInfo":
    """Return the subject that a name means, with its deleted versions. Raises CommandError."""
    from millstream import UnknownResourceError

    subject = subject_name(admin, name, key=key, exact=exact)
    try:
        return admin.describe_subject(subject, include_deleted=True)
    except UnknownResourceError as error:
        advice = suggest_subject(admin, name) or "; `millstream schema list` lists the subjects"
        raise CommandError(f"there is no subject {subject}{advice}", exit_code_of(error)) from None


def suggest_subject(admin: "Admin", name: str) -> str:
    """Return a suffix for a message that names the subjects that may be meant, or ``""``."""
    subjects = admin.list_subjects()
    if own := [subject.name for subject in subjects if subject.topic == name]:
        return f"; the topic has {', '.join(own[:_SUBJECTS_NAMED])}"
    names = [subject.name for subject in subjects]
    topics = [each.removesuffix("-value") for each in names]
    return suggest_name(name, topics) or suggest_name(name, names)


def live_versions(subject: "SubjectInfo") -> list["SchemaVersion"]:
    """Return the versions that are not deleted."""
    return [version for version in subject.versions if not version.deleted]


def is_version(text: str) -> bool:
    """Return True for a number or ``latest``."""
    return text == "latest" or (text.isascii() and text.isdigit())


def version_in(subject: "SubjectInfo", text: str) -> "SchemaVersion":
    """Return the version with a number, even if it is deleted, or the ``latest`` one that is not.
    Raises CommandError."""
    from millstream import UnknownResourceError

    if not is_version(text):
        raise UsageError(f"a version is a number or `latest`, not {text!r}")
    if text == "latest":
        found = live_versions(subject)
        problem = f"all versions of {subject.name} are deleted; name one by its number"
    else:
        found = [version for version in subject.versions if version.version == int(text)]
        problem = f"{subject.name} has no version {text}; it has {numbered(subject.versions)}"
    if not found:
        raise CommandError(problem, exit_code_of(UnknownResourceError(problem)))
    return found[-1]


def numbered(versions: Sequence["SchemaVersion"]) -> str:
    """Return a phrase such as ``version 2`` or ``versions 1-3, 5``."""
    noun = plural(len(versions), "version")
    return f"{noun} {ranges_of(version.version for version in versions)}"


def ranges_of(numbers: Iterable[int]) -> str:
    """Return ascending numbers as a text such as ``1-3, 5``."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and runs[-1][-1] == number - 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
