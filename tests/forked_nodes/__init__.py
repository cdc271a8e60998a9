"""Starts the nodes of tests by forking a process that has already imported the server.

Imports are nine tenths of the CPU time that a node needs to start, and the tests start hundreds of
nodes. A forked node is a separate process that runs the same command line, with its own process
group, environment and log file. Nodes that another process starts, such as those of the manual,
``millstream up`` and the campaigns, start in the normal way.
"""
