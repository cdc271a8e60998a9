"""Scans sealed segments. Only a worker that receives one imports this package, and pyarrow."""
