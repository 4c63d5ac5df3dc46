from django.db import migrations, models

FIELDS = [
    ("id", models.CharField(primary_key=True, max_length=64, serialize=False)),
    ("used_at", models.DateTimeField(db_index=True)),
    ("data", models.TextField()),
]


class Migration(migrations.Migration):
    operations = (migrations.CreateModel("StoredResult", FIELDS),)
