#!/usr/bin/env python3
"""Stands in for s3-integrator 2, which only Charmhub has."""

import base64

import ops
from object_storage import S3Provider


class Provider(ops.CharmBase):
    def __init__(self, framework):
        super().__init__(framework)
        self.s3 = S3Provider(self, "s3-credentials")
        framework.observe(self.s3.on.storage_connection_info_requested, self._publish)
        self.unit.status = ops.ActiveStatus()

    def _publish(self, event):
        settings = dict(self.config)
        keys = self.model.get_secret(id=settings.pop("credentials")).get_content()
        settings["tls-ca-chain"] = [base64.b64decode(settings["tls-ca-chain"]).decode()]
        self.s3.set_storage_connection_info(event.relation.id, settings | keys)


if __name__ == "__main__":
    ops.main(Provider)
