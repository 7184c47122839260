"""Installs the operator's worker packages on all controllers. Start with `controller.plugins.installer`."""
