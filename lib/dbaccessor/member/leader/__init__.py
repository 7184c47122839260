"""The work that only the cluster's leader does: adding and removing members."""
