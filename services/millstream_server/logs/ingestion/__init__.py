"""Receives log lines. Each protocol has a folder, and the modules beside the folders are shared.

No protocol imports another, except that Loki's OTLP route uses the decoders of OTLP. A request
stays in its protocol's folder until it is decoded, and then opens one ``LineWriter``. For example,
a push of Loki passes through these modules::

    loki/receiver       declares the HTTP route, and the row in the node's table of calls
    loki/http_endpoint  translates the HTTP request to a call of `PushStreams`
    (table of calls)    authenticates the caller, and applies its ACLs and quotas
    loki/decoding       decompresses and parses the body
    retries             skips the push if it has already been stored
    loki/storing        gives the lines their headers, a whole stream at a time
    writer              publishes the lines to the leaders of their partitions

``node.network.log_receivers`` has the table of the protocols on the gRPC ports. Syslog has its own
ports.

An error about an invalid request names a field or a position. It never quotes a value, which no
policy has masked yet.
"""
