"""Creates the inbox table."""

from django.db import migrations, models

from dedup_client.django.models import KeyIdField, ResultField


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="InboxRow",
            fields=[
                ("key_id", KeyIdField(primary_key=True, serialize=False)),
                ("attempt_id", models.BigIntegerField()),
                ("granted_at_ms", models.BigIntegerField()),
                ("expires_at_ms", models.BigIntegerField(null=True)),
                ("prune_at_ms", models.BigIntegerField()),
                ("result", ResultField(null=True)),
            ],
            options={
                "db_table": "dedup_inbox",
                "default_permissions": (),
                "indexes": [models.Index(fields=["prune_at_ms"], name="dedup_inbox_prune")],
            },
        ),
    )
