"""``make bench NAME=security``: what access control and quotas cost, and what quotas protect."""
