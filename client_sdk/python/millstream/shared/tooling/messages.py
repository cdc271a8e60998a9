"""Converts the SDK's types to Protobuf messages, for commands that run a broker's code locally."""

from millstream._admin.parsers.messages import parser_message
from millstream._admin.schemas.messages import schema_message

__all__ = ["parser_message", "schema_message"]
