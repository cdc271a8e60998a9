"""OTLP over HTTP (OTLP specification, section "OTLP/HTTP").

``endpoint`` turns a request into a call of OTLP's gRPC method. ``json_export`` converts JSON to
Protobuf, with ``json_spans`` and ``json_to_wire``, and ``responses`` encodes the result.
"""
