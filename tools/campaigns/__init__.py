"""Long-running tests and measurements. Each prints one JSON object as its last line on stdout."""
