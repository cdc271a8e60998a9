"""How the logs of OpenTelemetry become records. Pure; ``otlp_export.py`` publishes them."""
