from django.db import migrations, models
from django.db.models.functions import TruncDate


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.CreateModel(
            name="Order",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("reference", models.TextField(unique=True)),
                ("placed", models.DateTimeField(auto_now_add=True)),
            ],
            options={"indexes": [models.Index(TruncDate("placed"), name="by_day")]},
        ),
    )
