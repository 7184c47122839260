"""The charm's monitoring support: the metrics endpoint, and the relations to Prometheus and COS."""
