"""Parses the URL of an object store. No error repeats the URL, which may contain a secret."""

import posixpath
import re
from urllib.parse import unquote, urlsplit

from msgspec import Struct

_FORMS = "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER"


class StoreLocation(Struct, frozen=True):
    """A parsed URL. ``path`` is a prefix in the bucket, or the absolute path of a folder."""

    scheme: str
    bucket: str
    path: str


def parse_url(url: str) -> StoreLocation:
    """Parse a store's URL. Raises ValueError."""
    scheme, separator, rest = url.partition("://")
    if not separator or scheme not in ("s3", "gs", "az", "file") or not unquote(url).isprintable():
        hint = "; a server's address belongs in archive.endpoint" if "http" in scheme else ""
        raise ValueError(f"must be {_FORMS}{hint}")
    bucket, _, path = rest.partition("/")
    path = unquote(path).strip("/")
    if scheme == "file":
        if bucket or not path:
            raise ValueError("must name a folder by its absolute path, as in file:///mnt/archive")
        return StoreLocation(scheme, "", posixpath.normpath(f"/{path}"))
    if set(rest) & set("@?#"):
        raise ValueError("must not contain credentials or options; set them in the environment")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]*", bucket):
        raise ValueError(
            f"must have a bucket's name after {scheme}://; a server's address belongs in "
            "archive.endpoint"
        )
    if path and not {"", ".", ".."}.isdisjoint(path.split("/")):
        raise ValueError("must not have '.', '..' or an empty part in its prefix")
    return StoreLocation(scheme, bucket, path)


def check_endpoint(endpoint: str) -> str:
    """Return a server's address without a final slash. Raises ValueError."""
    try:
        is_valid = re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./~-]*)?", endpoint, re.ASCII) and (
            urlsplit(endpoint).hostname and urlsplit(endpoint).port != 0
        )
    except ValueError:
        is_valid = False
    if not is_valid:
        raise ValueError("must be http://HOST:PORT or https://HOST:PORT, without credentials")
    return endpoint.rstrip("/")


def check_region(region: str) -> str:
    """Return the name of a region, which becomes part of a host name. Raises ValueError."""
    if not re.fullmatch(r"[\w.-]+", region, re.ASCII):
        raise ValueError("must be the name of a region, such as eu-west-1")
    return region
