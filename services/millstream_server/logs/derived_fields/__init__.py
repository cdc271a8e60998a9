"""Fields that a search computes: those of its extractions, ``@route``, ``@duration_ms``,
``@pattern`` and ``@bytes``. No I/O."""
