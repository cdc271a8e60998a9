"""The commands for users, tokens, ACLs, quotas and certificates."""
