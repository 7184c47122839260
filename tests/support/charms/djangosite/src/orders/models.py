"""The table of orders. Its index calls one of Django's SQL functions, so a restore must cope with that."""

from django.db import models
from django.db.models.functions import TruncDate


class Order(models.Model):
    reference = models.TextField(unique=True)
    placed = models.DateTimeField(auto_now_add=True)

    class Meta:
        indexes = (models.Index(TruncDate("placed"), name="by_day"),)
