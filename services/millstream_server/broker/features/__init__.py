"""The interfaces through which the broker uses the features that are built on top of it.

Each module here declares one protocol, and ``<feature>/broker/feature.py`` implements it. Only
``broker/app.py`` imports those entry classes: it creates them, and calls their ``attach`` with the
parts of the broker that they need. All other code finds a feature in the ``BrokerContext``. For
example, an eviction calls ``context.archiving.checked_end`` before it deletes a segment.

A feature always exists, even if it is not configured, and imports most of its code on first use.
"""
