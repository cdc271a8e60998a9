"""The transaction coordinator: a pure state machine, and the code that serves it."""
