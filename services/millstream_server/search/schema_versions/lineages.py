"""Decides which schemas are versions of each other, for the records of a topic. No I/O."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property

from millstream_metadata.schemas import SchemaRegistry, topic_of


class Lineages:
    """An index of one revision of the registry. A lineage is a list of ids, oldest first."""

    def __init__(self, registry: SchemaRegistry) -> None:
        self.registry = registry
        self._subjects_by_topic: defaultdict[str, list[str]] = defaultdict(list)
        for name in registry.subjects:
            self._subjects_by_topic[topic_of(name)].append(name)

    def of(self, topic: str, used_ids: Collection[int], *, is_key: bool) -> list[tuple[int, ...]]:
        """Return the lineages with several versions for the keys or values of a topic.

        The topic's own subjects always count, because a producer may use any of their versions
        next. Other subjects and permanently deleted versions count once records have them."""
        names = self._subjects_by_topic.get(topic, ())
        own = [self._versions(name) for name in names if (name == f"{topic}-key") == is_key]
        found = list(own)
        if others := set(used_ids).difference(*own):
            found += (
                _merged(self._versions(name), self._first_registered.get(name, ()))
                for name in sorted(set(self._subjects_with(others)))
            )
            # No subject connects a record type that was renamed, or a shared schema once deleted.
            found += (_merged(versions, used_ids) for versions in own or [()])
        return [lineage for lineage in dict.fromkeys(found) if len(lineage) > 1]

    def _versions(self, name: str) -> tuple[int, ...]:
        subject = self.registry.subjects.get(name)
        return tuple(version.id for version in subject.versions) if subject else ()

    def _subjects_with(self, ids: set[int]) -> Iterator[str]:
        for schema_id in ids & self.registry.schemas.keys():
            yield from self._subjects_by_id.get(schema_id, ())
            if first := self.registry.schemas[schema_id].first_subject:
                yield first

    @cached_property
    def _subjects_by_id(self) -> dict[int, list[str]]:
        names = defaultdict(list)
        for name, subject in self.registry.subjects.items():
            for version in subject.versions:
                names[version.id].append(name)
        return names

    @cached_property
    def _first_registered(self) -> dict[str, list[int]]:
        """The ids by their first subject, which is all that remains of a deleted version."""
        ids = defaultdict(list)
        for schema in self.registry.schemas.values():
            ids[schema.first_subject].append(schema.id)
        return ids


def _merged(versions: tuple[int, ...], further_ids: Iterable[int]) -> tuple[int, ...]:
    """Insert schemas among the versions of a subject. Only their ids show their age."""
    merged = list(versions)
    for schema_id in sorted(set(further_ids).difference(versions)):
        newer = (at for at, each in enumerate(merged) if each > schema_id)
        merged.insert(next(newer, len(merged)), schema_id)
    return tuple(merged)
