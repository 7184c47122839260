"""The requests that controllerd serves on its Unix sockets, for hactl, the charm and Prometheus."""
