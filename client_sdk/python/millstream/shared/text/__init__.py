"""Reads text as people type and save it. The SDK, the nodes and the command line share this.

``decoding`` handles the encodings of editors, and ``slips`` recognizes typing mistakes. A mistake
that leaves a file valid does not change its meaning, and ``reporting`` warns about it.
"""
