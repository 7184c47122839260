"""What hactl, the charm and Prometheus ask of controllerd on its unix sockets."""
