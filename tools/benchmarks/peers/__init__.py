"""``make bench-peers``: Millstream beside the systems that users would choose instead.

``systems`` lists what is compared. ``servers`` installs and runs the servers of each system,
``clients`` has one module for each client library, and ``workload`` runs one measurement in a
process of its own. ``__main__`` goes through all of it and prints the table.
"""
