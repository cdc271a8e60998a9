"""Creates, deletes and reports replicas as the metadata image changes."""
