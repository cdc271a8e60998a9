"""The code that only serves brokers of earlier releases, during a rolling upgrade.

Each module can be deleted, together with the calls of it, once no supported upgrade starts from
the release in its name.
"""
