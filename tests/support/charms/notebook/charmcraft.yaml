name: notebook
type: charm
summary: Keeps notes in a database of HA Controller.
description: A consumer for tests. It runs with the packages of the controllers' charm.
base: ubuntu@24.04
platforms: {amd64: }
parts:
  charm: {plugin: python, source: .}
requires:
  controller: {interface: controller, limit: 1}
actions:
  add-note:
    description: Add a note, and return the database's name and all its notes.
    params:
      text: {type: string}
