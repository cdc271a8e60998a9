"""Aborts the multipart uploads that a killed process has left in an S3 bucket.

The server keeps their parts, which no listing of objects shows.
"""

from collections.abc import Callable, Iterator
from urllib.error import HTTPError
from xml.etree import ElementTree

from millstream_server.archive.store.signed_requests import SignedRequests


class MultipartUploads(SignedRequests):
    """The unfinished uploads of a bucket."""

    def abort(self, is_abandoned: Callable[[str], bool]) -> None:
        """Abort the uploads below the store's prefix whose key is abandoned."""
        for path, upload_id in list(self._listing()):
            if path.startswith(self._prefix) and is_abandoned(path.removeprefix(self._prefix)):
                try:
                    self.send("DELETE", path, {"uploadId": upload_id})
                except HTTPError as error:
                    if error.code != 404:  # Otherwise another process has aborted it.
                        raise

    def _listing(self) -> Iterator[tuple[str, str]]:
        """Yield the paths and ids of the whole bucket's uploads, because MinIO ignores prefixes."""
        markers: dict[str, str] = {}
        while True:
            page = ElementTree.fromstring(self.send("GET", "", {"uploads": "", **markers}))
            for upload in page.iterfind("{*}Upload"):
                yield upload.findtext("{*}Key", ""), upload.findtext("{*}UploadId", "")
            following = {
                "key-marker": page.findtext("{*}NextKeyMarker", ""),
                "upload-id-marker": page.findtext("{*}NextUploadIdMarker", ""),
            }
            if page.findtext("{*}IsTruncated") != "true" or following == markers:
                return
            markers = following
