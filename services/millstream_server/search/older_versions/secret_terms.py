"""Keeps the terms for secrets from nodes without policies, which reject them as a typing error."""

from millstream_metadata.metadata_version import POLICIES_VERSION, check_allowed
from millstream_server.search.language.parser import has_secret_terms


def check_secret_terms(metadata_version: int, query: str) -> None:
    """Raise ServiceError UNSUPPORTED if a valid query has terms that some node may not know."""
    if metadata_version < POLICIES_VERSION and has_secret_terms(query):
        check_allowed(
            "the terms secret, secret_field and secret_regex", POLICIES_VERSION, metadata_version
        )
