"""Finds the noncurrent versions of the objects in an S3 bucket."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import groupby, pairwise
from operator import attrgetter
from typing import NamedTuple
from xml.etree import ElementTree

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
        histories = groupby(self._entries(f"{self._prefix}{folder}/"), attrgetter("path"))
        return any(_has_old_version(entries, until_ms) for _, entries in histories)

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


def _has_old_version(history: Iterable[_VersionEntry], until_ms: int) -> bool:
    """A version became noncurrent when the next entry of its object was created. Some servers
    round times to seconds, so whole seconds are compared."""
    return any(
        entry.has_content and successor.created_ms // 1000 <= until_ms // 1000
        for entry, successor in pairwise(sorted(history))
    )
