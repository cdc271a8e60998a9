"""Logs each line of stdin. Usage: python sender.py SENDER URL"""

import logging
import sys
from importlib import import_module

if __name__ == "__main__":
    app, url = sys.argv[1:]
    if app == "loki-logger-handler":
        handler = import_module("loki_logger_handler.loki_logger_handler").LokiLoggerHandler
    else:
        handler = import_module("logging_loki").LokiHandler
    options = {"version": "1"} if app.endswith("v1") else {}
    logger = logging.getLogger("shop")
    logger.addHandler(handler(url, {"app": app}, **options))
    for line in sys.stdin:
        logger.error(line.rstrip("\n"))
