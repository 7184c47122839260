"""Offers the part of Juju's API that python-libjuju uses, so that pytest-operator works with localjuju, unmodified.

- `server` accepts TLS connections: each is a `websocket` for requests, or HTTP for the upload of a charm.
- `session` answers the requests of one websocket, after its login.
- `facade` says what a facade is. They are in `controllers`, `model_config`, `applications`, `actions` and `watching`.
- `shapes` forms the results: from the status that `juju status` prints, to the API's words for the same things.
- `client_files` writes the files from which a client learns the address, the certificate and the password.

The server needs no rights and no namespace: it asks the daemons of the models, as the command line does.
"""
