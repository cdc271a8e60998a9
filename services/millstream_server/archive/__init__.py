"""The archive: sealed segments in object storage, their manifests, and a cache for reading them."""
