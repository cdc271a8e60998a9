"""``make bench NAME=peers``: compares Millstream with the systems that users might choose instead.

``systems`` lists the systems. ``servers`` installs and runs their servers, ``clients`` has one
module per client library, and ``workload`` runs one measurement in its own process. ``__main__``
runs all measurements and prints the table.
"""
