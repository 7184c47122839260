name: django-site
type: charm
title: Django site
summary: Takes orders with Django.
description: A Django site on a database of HA Controller. tests/integration/charm_files.py adds Django to it.
requires:
  controller: {interface: controller, limit: 1}
