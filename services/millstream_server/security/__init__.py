"""Authentication, authorization and quotas, and the service that administers them."""
