"""Translates a stream selector and its stages into a term of the search engine."""
