"""A consumer's group membership: session, assignment and commits. This package does no I/O."""
