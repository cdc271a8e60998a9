"""The two ways in which the serializers of Confluent's schema registry name a schema.

Either the key or value begins with a *prefix*: a zero byte and the schema's id in four big-endian
bytes. Or it has only its payload, and a header names its schema.
"""

import re

PREFIX_BYTES = 5
KEY_SCHEMA_HEADER = "__key_schema_id"
VALUE_SCHEMA_HEADER = "__value_schema_id"
#: The value of these headers: a prefix, or the byte 1 and a GUID. For Protobuf, the indexes of the
#: message follow.
SCHEMA_ID = re.compile(rb"(?:\x00.{4}|\x01.{16}).{0,16}", re.DOTALL)
