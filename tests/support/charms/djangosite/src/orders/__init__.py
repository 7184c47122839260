"""A Django project with one model."""
