"""Runs a search on the broker that received the call, by scatter and gather.

``request`` and ``scope`` check the request and select its topics. ``search`` then asks the
``leaders`` to scan chunks, in the order that ``merge`` decides, and ``position`` records how far it
has come. ``diagnosis`` and ``no_hits`` explain a query that cannot work. ``context`` declares what
all this needs from the broker.
"""
