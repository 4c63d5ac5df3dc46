from django.db import migrations, models

STATES = [(state, state.title()) for state in ("READY", "RUNNING", "SUCCESSFUL", "FAILED", "CANCELLED")]
FIELDS = {
    "state": models.CharField(max_length=10, choices=STATES, db_default="READY", db_index=True),
    "task": models.CharField(max_length=255, db_default=""),
    "backend": models.CharField(max_length=255, db_default="default"),
    "queue": models.CharField(max_length=255, db_default=""),
    "send_id": models.CharField(max_length=64, db_default=""),
    "send_at": models.DateTimeField(null=True, db_index=True),
    "lost_at": models.DateTimeField(null=True, db_index=True),
}


class Migration(migrations.Migration):
    dependencies = (("klamm_results", "0001_initial"),)
    operations = (
        migrations.AlterModelOptions(
            "StoredResult", {"verbose_name": "task", "default_permissions": ("change", "view")}
        ),
        *(migrations.AddField("StoredResult", name, field) for name, field in FIELDS.items()),
    )
