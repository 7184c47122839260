"""Serves the subset of Juju's API that python-libjuju uses, so that pytest-operator works with localjuju unmodified.

- `server` accepts TLS connections. Each is either a `websocket` for requests or an HTTP charm upload.
- `session` handles the login and the requests on one websocket.
- `facade` defines facades. `controllers`, `model_config`, `applications`, `actions` and `watching` implement them.
- `shapes` converts the output of `juju status` to the API's result formats.
- `client_files` writes the files that give a client the address, the certificate and the password.

The server needs no privileges or namespaces. Like the command line, it sends requests to each model's daemon.
"""
