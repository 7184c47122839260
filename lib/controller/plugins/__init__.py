"""Installs the operator's packages of workers on all controllers. Begin with `controller.plugins.installer`."""
