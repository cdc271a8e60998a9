"""One module for each client library. Each has a class ``Client``.

Only ``workload`` imports them, after it has made the packages of the system importable.
"""
