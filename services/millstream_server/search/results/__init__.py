"""The kinds of result that a scan can compute. Each module or package holds one kind.

A kind has two halves. Its *collector* runs in a worker, and reduces the lines of one chunk to a
bounded result. Its *aggregation* runs on the broker that received the call: it selects the kind in
each request, and merges the results. A collector that needs numpy or pyarrow has a module of its
own, so that the broker does not load them.

To add a kind, add its messages to ``SearchSpanRequest.kind`` and ``SearchSpanResponse.result``,
write its module here, and add its row to ``KINDS`` in ``search.scan.collectors``.
"""
