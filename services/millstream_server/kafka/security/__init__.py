"""The requests for ACLs, SCRAM credentials and quotas, translated to ``SecurityService``."""
