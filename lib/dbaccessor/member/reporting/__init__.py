"""What a member tells operators, Prometheus and the charm about itself."""
