"""The controller's part in the restore of a cluster."""
