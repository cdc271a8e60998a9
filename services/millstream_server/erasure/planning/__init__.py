"""The decisions that turn a query into the offsets to erase. These modules are pure."""
