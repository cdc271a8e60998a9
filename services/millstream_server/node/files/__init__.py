"""The data folder of a node, and the small files that the node itself reads and writes."""
