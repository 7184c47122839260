"""The demo: real units form a cluster, and lose nothing through kills and a power cut. Not shipped with the charm."""
