"""Fields that a search computes: those of its extractions, ``@route`` and ``@pattern``. No I/O."""
