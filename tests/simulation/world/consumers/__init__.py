"""Random programs that use every call of the SDK's consumer, and the checks of its contract."""
