"""Routes the requests of consumer groups to their coordinators."""
