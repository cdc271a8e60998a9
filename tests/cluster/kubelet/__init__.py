"""Plays Kubernetes: runs the pods of rendered manifests as processes of this machine.

``manifests``, ``environment`` and ``controller`` say what Kubernetes makes of the objects (pure);
``sandbox`` gives each pod an address and its files, ``dns`` and ``cluster_ip`` names and Services;
``pod`` runs one pod by its probes and its ``cgroup``, ``kubelet`` all of them.

``python -m tests.cluster.kubelet VALUES FOLDER`` plays the whole story of a release of the Helm
chart: staggered start, upgrade under load, moved pods. ``cases`` has single incidents.
"""
