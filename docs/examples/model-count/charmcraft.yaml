name: model-count
type: charm
title: Model count
summary: Counts the models of the controllers.
description: An application that logs in to the API of HA Controller.
base: ubuntu@24.04
platforms: {amd64: }
parts:
  charm:
    plugin: python
    source: .
    python-requirements: [requirements.txt]
    build-environment: [PIP_NO_BINARY: ""]  # Use wheels instead of compiling.
requires:
  controller: {interface: controller}
actions:
  count-models:
    description: Log in, and count the models.
