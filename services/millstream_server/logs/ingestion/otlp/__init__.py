"""Receives OpenTelemetry logs over OTLP, converts them to records and publishes them."""
