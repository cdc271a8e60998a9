"""The steps of a backup that the continuous and the separate backup share."""
