"""The suites for logins, ACLs, SCRAM credentials and quotas."""
