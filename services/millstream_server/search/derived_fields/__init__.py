"""Fields that a search computes: those of its extractions, ``@route``, ``@pattern`` and
``@bytes``. No I/O."""
