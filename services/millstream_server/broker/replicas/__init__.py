"""The replicas on this broker, and the state that all parts of the broker share.

``context`` is the lowest layer and does not depend on replicas. ``partition`` is the state machine
of a replica, ``replica`` connects it to the log, and ``registry`` holds all replicas. All reads of
their logs go through ``reader``, and ``push_queue`` schedules the reads for consumers and
followers.
"""
