"""Policies, which mask, drop or sample records before a leader appends them.

``serving`` stores them in the catalog, ``broker`` holds back the appends of their topics, and
``rewriting`` changes the batches in a worker process. ``topics`` finds the policies of a topic, and
``unconfirmed`` and ``compacted_topics`` those whose meaning has changed. docs/design/policies.md
explains the design.
"""
