"""Statistics of fields. Their partial results merge to the same result in any order."""
