"""The write path: validates batches and appends them, for every protocol."""
