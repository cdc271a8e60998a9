"""LogQL, the query language of Loki, translated into the plans of the search engine."""
