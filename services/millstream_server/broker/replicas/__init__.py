"""The replicas on this broker, and what all parts of the broker share.

``context`` is at the bottom and knows no replica. ``partition`` decides what a replica does, and
``replica`` binds it to the log; ``registry`` holds all of them. ``reader`` is the one way out
of their logs, and ``push_queue`` schedules the reads for consumers and followers.
"""
