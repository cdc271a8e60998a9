"""Millstream as a broker for Celery: ``Celery(broker="millstream://host:9092")``.

Importing this package registers the schemes ``millstream`` and ``millstreams`` (TLS) with Kombu.
A Celery application needs no import. Kombu has no entry point for transports, but it loads those of
serializers when it starts, so the distribution declares ``PLUGIN`` as one. The transport itself is
imported only when a URL has one of the schemes.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["millstream"] = "millstream.celery._transport:Transport"
TRANSPORT_ALIASES["millstreams"] = "millstream.celery._transport:TlsTransport"

#: The encoder, the decoder and the content type of a serializer that cannot be used.
PLUGIN = (None, None, "application/x-millstream-transport")


class DeadLetterError(Exception):
    """The result of a task that has become a dead letter. The message has the reason."""
