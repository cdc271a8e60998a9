"""The field columns and the summaries that a sealed segment stores."""
