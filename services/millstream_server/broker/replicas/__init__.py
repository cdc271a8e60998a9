"""The replicas on this broker, and the state that all parts of the broker share.

``context`` is the lowest layer and does not depend on replicas. ``replica`` connects a partition's
state machine to its log, and ``registry`` holds all replicas. All reads of their logs go through
``reader``.
"""
