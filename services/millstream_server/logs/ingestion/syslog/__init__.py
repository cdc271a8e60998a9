"""Receives syslog messages over UDP, TCP and TLS."""
