"""The ``millstream`` command. It uses the SDK's public API. Only the commands that run a node or
read its files import server code."""
