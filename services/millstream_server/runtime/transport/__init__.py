"""The server side of gRPC over HTTP/2."""
