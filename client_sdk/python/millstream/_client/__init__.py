"""Code that all clients share: configuration, connections, metadata, and calls with retries."""
