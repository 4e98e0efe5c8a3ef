"""The Django app of inbox mode. Add "dedup_client.django" to INSTALLED_APPS and run `migrate`."""
