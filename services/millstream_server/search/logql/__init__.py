"""LogQL, the query language of Loki.

``syntax`` parses a query. ``calls`` runs each selector as a search, whose workers compile its
``pipeline`` as their filter. ``vectors`` evaluates the rest of a metric query on their series.
``rewrites`` first replaces the constructs that depend on the request, which workers do not know.
"""
