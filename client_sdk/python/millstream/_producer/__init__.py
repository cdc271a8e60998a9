"""The asyncio producer and the blocking producer, which share a core that does no I/O.

Both give each record one result, which reaches its receipt, its callback and the count of
``flush``. Unless they time out, ``flush`` and every call of ``close`` return only after the results
of all earlier records.

- A record is *buffered* when ``send`` returns. After an error, it is not. After a cancellation or
  Ctrl-C it may be, and so may the first records of a failed ``send_many``. A buffered record keeps
  its order, and no cancellation or timeout of a later wait withdraws it.
- A record is *acknowledged* when the leader responds, or with ``acks=0`` when its request is
  written. ``close`` waits until the broker has read such requests.
- A record *fails* after a permanent error, ``delivery.timeout.ms``, a purge, or the timeout of
  ``close``. Unless the error is ``indeterminate``, the record is not stored.
"""
