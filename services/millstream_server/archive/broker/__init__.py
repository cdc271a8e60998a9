"""A broker's part in the archive: it uploads sealed segments, and reads them back.

``feature`` is the entry point. ``archiving`` runs the steps of each led partition, ``repairs``
replaces lost objects, and both change the archive through ``writing``. ``reading`` serves the
records that have left the disk.
"""
