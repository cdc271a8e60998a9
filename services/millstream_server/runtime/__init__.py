"""The gRPC and HTTP servers, monitoring, and access to the operating system."""
