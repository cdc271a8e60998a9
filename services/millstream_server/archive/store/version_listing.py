"""Finds the noncurrent versions of the objects in an S3 bucket."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import groupby, pairwise
from operator import attrgetter
from typing import NamedTuple
from xml.etree import ElementTree

from millstream_server.archive.store.interface import ObjectHistory
from millstream_server.archive.store.signed_requests import SignedRequests


class UnsupportedListingError(Exception):
    """The server has ignored the request for versions, and has returned another listing."""


class _VersionEntry(NamedTuple):
    """A version or a delete marker."""

    path: str
    is_latest: bool
    created_ms: int
    has_content: bool


class VersionListing(SignedRequests):
    """The methods also raise ValueError if a response is malformed."""

    def was_never_versioned(self) -> bool:
        """Return True if the bucket's versioning is neither enabled nor suspended."""
        settings = ElementTree.fromstring(self.send("GET", "", {"versioning": ""}))
        return settings.tag.endswith("VersioningConfiguration") and not settings.findtext(
            "{*}Status"
        )

    def has_old_version(self, folder: str, until_ms: int) -> bool:
        """Return True if a folder has a version that was replaced or deleted by some time. Raises
        UnsupportedListingError."""
        return any(history.was_replaced_by(until_ms) for history in self.histories(folder))

    def histories(self, folder: str) -> Iterator[ObjectHistory]:
        """Yield a folder's objects, including the deleted ones that still have a version. Raises
        UnsupportedListingError."""
        for path, entries in groupby(self._entries(f"{self._prefix}{folder}/"), attrgetter("path")):
            ordered = sorted(entries)
            if any(entry.has_content for entry in ordered):
                yield _history_of(path.removeprefix(self._prefix), ordered)

    def _entries(self, prefix: str) -> Iterator[_VersionEntry]:
        """Yield the entries below a prefix, ordered by their paths."""
        markers: dict[str, str] = {}
        while True:
            query = {"versions": "", "prefix": prefix, **markers}
            page = ElementTree.fromstring(self.send("GET", "", query))
            if not page.tag.endswith("ListVersionsResult"):
                raise UnsupportedListingError
            elements = *page.iterfind("{*}Version"), *page.iterfind("{*}DeleteMarker")
            yield from sorted(map(_entry_of, elements))
            if page.findtext("{*}IsTruncated") != "true":
                return
            following = {
                "key-marker": page.findtext("{*}NextKeyMarker", ""),
                "version-id-marker": page.findtext("{*}NextVersionIdMarker", ""),
            }
            following = {name: value for name, value in following.items() if value}
            if following == markers:
                raise ValueError("the listing of versions does not advance")
            markers = following


def _entry_of(element: ElementTree.Element) -> _VersionEntry:
    created = datetime.fromisoformat(element.findtext("{*}LastModified", ""))
    return _VersionEntry(
        path=element.findtext("{*}Key", ""),
        is_latest=element.findtext("{*}IsLatest") == "true",
        created_ms=int(created.timestamp() * 1e3),
        has_content=element.tag.endswith("Version"),
    )


def _history_of(key: str, ordered: Sequence[_VersionEntry]) -> ObjectHistory:
    """A version became noncurrent when the next entry of its object was created."""
    times_ms = (successor.created_ms for entry, successor in pairwise(ordered) if entry.has_content)
    return ObjectHistory(key, ordered[-1].has_content, min(times_ms, default=None))
