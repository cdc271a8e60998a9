"""Receives OpenTelemetry logs over OTLP. ``receiver`` connects the other modules to a node."""
