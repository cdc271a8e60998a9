"""Resolves the names of settings as the SDK does."""

from millstream._client.config import standard_name

__all__ = ["standard_name"]
