"""The log of one partition replica.

``Log`` is the broker's interface. ``LogFiles`` holds the on-disk state, and one class for each job
works on that state: ``LogWriter``, ``LogReader``, ``TimestampSearch``, ``ChunkFinder``,
``LogRetention``, ``LogTruncation`` and ``LogCleaner``. ``LogRecovery`` rebuilds the state at
startup.
"""
