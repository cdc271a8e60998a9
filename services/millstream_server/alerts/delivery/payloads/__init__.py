"""A notification, and its request body for each kind of destination. These modules are pure."""
