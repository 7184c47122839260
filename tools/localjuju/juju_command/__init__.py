"""Juju's commands for localjuju, with Juju's options, output and exit statuses.

`python -m localjuju.juju_command` is the `juju` program, which `localjuju as-juju` puts on PATH for tools such as
jubilant. The `localjuju` program (`localjuju.cli`) runs the same functions. `options.is_juju` lists the differences.
"""
