"""A broker's storage: a log directory that holds one log for each partition replica.

The layers, from the bottom up:

- ``model``: settings, errors, and the rules for producer state, leader epochs and retention.
- ``batches``: decoding, converting and merging the records of stored batches.
- ``sealed``: the outlines of sealed segments, and the jobs that write and read their Parquet files.
- ``segment``: one segment file with its offset index and time index.
- ``checkpoints``: the small files that hold offsets, epochs, producer snapshots and markers.
- ``compaction``: rewriting rolled segments so that each key keeps only its newest record.
- ``log``: one partition's log, with appends, reads, retention, sealing, truncation and recovery.
- ``directory.py``: all logs of a node. ``writer.py`` runs their writes as group commits.

A broker uses the package like this::

    directory = LogDirectory(path, files, clock, config, random=SystemRandom())
    directory.open(progress)                           # blocks during recovery
    writer = DirectoryWriter(directory, ThreadExecutor("log-directory", loop), Soon().add)
    log = directory.create_log(topic_id, partition, log_config)
    writer.begin_epoch(log, leader_epoch, done)        # before the first append of an epoch
    verdicts = log.check_producers(headers, now_ms)    # do not await between this and ``stage``
    staged = log.stage(batches, leader_epoch, append_timestamp_ms)
    writer.submit(log, staged, done)
    log.read(offset, bytes_max, end_offset)            # on a thread, unless reads_from_memory
    writer.when_idle(…); directory.close()             # clean shutdown
"""
