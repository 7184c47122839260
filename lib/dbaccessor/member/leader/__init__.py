"""Does what only the leader of the cluster does: adds and removes members."""
