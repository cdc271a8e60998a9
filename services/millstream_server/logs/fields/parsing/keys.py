"""The names of members that code outside the parser needs to know."""

MESSAGE = "message"
SERVICE = "service"
#: The only key whose text may be written as an array of bytes.
BYTES_KEY = "MESSAGE"
