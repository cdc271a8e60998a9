"""The commands that inspect and change a cluster, its nodes and its replicas."""
