"""Configures Django, and stores orders in each of its transaction styles."""

from contextlib import contextmanager, nullcontext

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, models, transaction

from .settings import PROCESS

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF="shop.django_app",
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    LOGGING_CONFIG=None,
    USE_I18N=False,
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": [], "UNAUTHENTICATED_USER": None},
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": "postgres",
            "ATOMIC_REQUESTS": PROCESS.get("ATOMIC_REQUESTS") == "yes",
            "OPTIONS": {"pool": {"min_size": 1, "max_size": 100}},
        }
    },
)
django.setup()


class Order(models.Model):
    id = models.AutoField(primary_key=True)
    ref = models.TextField()
    customer = models.IntegerField()

    class Meta:
        app_label = "shop"
        db_table = "orders"


class DjangoStore:
    def __init__(self, style):
        self.style = style

    def save(self, db, row):
        with transaction.atomic() if self.style == "atomic in the handler" else nullcontext():
            Order.objects.create(**row)

    async def save_async(self, db, row):
        await sync_to_async(self.save)(db, row)

    def around(self, db):
        return {
            "autocommit": nullcontext,
            "atomic in the handler": nullcontext,
            "atomic": transaction.atomic,
            "atomic(savepoint=False)": lambda: transaction.atomic(savepoint=False),
            "atomic(durable=True)": lambda: transaction.atomic(durable=True),
            "set_autocommit(False)": manual_transaction,
        }[self.style]()

    def roll_back(self, db):
        if connection.in_atomic_block:
            transaction.set_rollback(True)
        elif self.style == "set_autocommit(False)":
            transaction.rollback()


@contextmanager
def manual_transaction():
    transaction.set_autocommit(False)
    try:
        yield
        transaction.commit()
    except BaseException:
        transaction.rollback()
        raise
    finally:
        transaction.set_autocommit(True)
