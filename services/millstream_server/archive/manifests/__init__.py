"""The names of archived objects, and the manifests that list them. No I/O."""
