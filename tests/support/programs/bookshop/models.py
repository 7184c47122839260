"""Models with the usual kinds of fields, relations and constraints."""

import uuid

from django.db import models


class Author(models.Model):
    name = models.CharField(max_length=80, unique=True)
    born = models.DateField(null=True, blank=True)


class Genre(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4, editable=False)
    name = models.SlugField(unique=True)


class Book(models.Model):
    title = models.CharField(max_length=80)
    author = models.ForeignKey(Author, models.CASCADE)
    genres = models.ManyToManyField(Genre, blank=True)
    price = models.DecimalField(max_digits=6, decimal_places=2)
    details = models.JSONField(default=dict, blank=True)
    is_in_print = models.BooleanField(default=True)
    published = models.DateField()
    changed = models.DateTimeField(auto_now=True)

    class Meta:
        constraints = (models.UniqueConstraint(fields=("author", "title"), name="one_title_for_an_author"),)


class Chapter(models.Model):
    book = models.ForeignKey(Book, models.CASCADE)
    heading = models.CharField(max_length=80)
    pages = models.PositiveIntegerField()
    text = models.TextField(blank=True)
