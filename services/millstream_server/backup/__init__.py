"""Backups of a cluster in an object store. docs/design/backup.md describes the design."""
