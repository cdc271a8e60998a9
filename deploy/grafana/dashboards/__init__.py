"""The Grafana dashboards: ``overview``, ``topics``, ``groups`` and ``quorum``, and their parts."""
