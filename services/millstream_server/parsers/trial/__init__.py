"""``TestParser``. The broker collects the lines, and a worker process tries the parser on them."""
