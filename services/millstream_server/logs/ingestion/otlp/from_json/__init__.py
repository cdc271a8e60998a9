"""Converts OTLP/JSON to Protobuf one log record at a time, without I/O.

``export`` finds each record with ``cursor``, and encodes it with ``to_wire``.
"""
