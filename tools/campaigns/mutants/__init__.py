"""Plants bugs in production code, and checks that the simulation or a test catches each."""
