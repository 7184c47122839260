"""The demo: real units form a cluster and survive kills and a power cut without data loss. Not in the charm."""
