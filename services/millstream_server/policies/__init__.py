"""Policies, which mask, drop or sample records before a leader appends them.

``serving`` stores them in the catalog, ``broker`` holds back the appends of their topics, and
``rewriting`` changes the batches in a worker process. docs/design/policies.md explains the design.
"""
