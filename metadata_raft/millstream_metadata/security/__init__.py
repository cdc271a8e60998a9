"""The credentials, ACLs and quotas in the metadata, and the decisions that follow from them."""
