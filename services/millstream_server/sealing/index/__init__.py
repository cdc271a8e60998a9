"""The search index of a sealed segment, which rules out row groups without reading them."""
