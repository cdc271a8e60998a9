"""The part of ``TestParser`` that runs in a worker process."""
