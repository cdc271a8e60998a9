"""The names of archived objects, and the manifests that list them. Only ``loader`` does I/O."""
