# See docs/how-to/use-from-a-charm.md for how to pack this charm.
name: shop
type: charm
title: Shop
summary: Takes orders and stores them in an HA Controller database.
description: A FastAPI service with SQLAlchemy and Alembic.
base: ubuntu@24.04
platforms:
  amd64:
  arm64:
parts:
  charm:
    plugin: python
    source: .
    python-requirements: [requirements.txt]
    build-environment:
      - PIP_NO_BINARY: ""
  service:
    plugin: dump
    source: .
    stage: [alembic.ini, migrations, shop.py]
requires:
  controller: {interface: controller, limit: 1}
