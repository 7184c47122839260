"""The worker that owns this controller's node. It observes the cluster, consults the policy, and acts on the result."""
