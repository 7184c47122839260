"""A Django app for `programs.admin_editing`."""
