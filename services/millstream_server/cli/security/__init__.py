"""The logic behind the commands for users, tokens, ACLs, quotas and certificates."""
