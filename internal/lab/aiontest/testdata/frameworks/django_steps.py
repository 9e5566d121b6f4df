"""Applies Django's own migrations one by one, then test data, then the migrations of an application.

The argument is the URL of the database.
"""

import sys
from functools import partial

import django
from django.conf import settings
from psycopg.conninfo import conninfo_to_dict

from stepper import serve

url = conninfo_to_dict(sys.argv[1])
settings.configure(
    INSTALLED_APPS=[f"django.contrib.{app}" for app in ("contenttypes", "auth", "admin", "sessions")],
    DATABASES={"default": {
        "ENGINE": "django.db.backends.postgresql", "NAME": url["dbname"], "USER": url["user"],
        "PASSWORD": url["password"], "HOST": url["host"], "PORT": url["port"], "OPTIONS": {"sslmode": "disable"},
    }},
    SECRET_KEY="of a test", USE_TZ=True, DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
)
django.setup()

from django.contrib.auth.models import Group, Permission, User
from django.contrib.sessions.backends.db import SessionStore
from django.core.management import call_command
from django.db import IntegrityError, connection, migrations, models, transaction
from django.db.migrations.executor import MigrationExecutor
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.state import ProjectState


def apply(key):
    MigrationExecutor(connection).migrate([key])


def migrate():
    call_command("migrate", verbosity=0, skip_checks=True)
    return Permission.objects.count()


def users():
    return list(User.objects.order_by("id").values_list("id", "username", "email"))


def create_users():
    staff = Group.objects.create(name="staff")
    staff.permissions.set(Permission.objects.order_by("id")[:5])
    for name in ("ada", "bob", "cyd"):
        User.objects.create_user(name, f"{name}@example.org").groups.add(staff)
    SessionStore().create()
    return users()


def undo_inner_block():
    with transaction.atomic():
        User.objects.get_or_create(username="dee")
        try:
            with transaction.atomic():
                User.objects.filter(username="ada").update(email="undone@example.org")
                User.objects.create(username="undone")
                User.objects.create(username="bob")
        except IntegrityError:
            pass
        User.objects.update_or_create(username="cyd", defaults={"email": "new@example.org"})
    return users()


def delete_user():
    User.objects.filter(username="bob").delete()
    User.objects.create(username="eve")
    return users()


class Shop:
    """An application whose model changes between inserts."""

    state = ProjectState()
    rows = 0
    operations = [
        migrations.CreateModel("Item", [
            ("id", models.BigAutoField(primary_key=True)), ("name", models.CharField(max_length=20)),
            ("note", models.TextField(default="note")), ("price", models.IntegerField(default=5)),
        ]),
        migrations.AddField("Item", "stock", models.IntegerField(default=7, db_index=True)),
        migrations.AddConstraint("Item", models.UniqueConstraint(fields=["name", "price"], name="shop_once")),
        migrations.RemoveField("Item", "note"),
        migrations.RenameField("Item", "price", "cost"),
        migrations.AlterField("Item", "name", models.CharField(max_length=80)),
        migrations.RemoveConstraint("Item", "shop_once"),
        migrations.RemoveField("Item", "stock"),
    ]

    def apply(self, operation):
        migration = migrations.Migration("step", "shop")
        migration.operations = [operation]
        with connection.schema_editor() as editor:
            state = migration.apply(self.state.clone(), editor)
        self.state, self.rows = state, self.rows + 1
        items = state.apps.get_model("shop", "Item").objects
        items.create(name=f"item {self.rows}")
        return sorted(items.values_list())


graph, shop = MigrationLoader(None).graph, Shop()
plan = dict.fromkeys(key for leaf in graph.leaf_nodes() for key in graph.forwards_plan(leaf))
serve(
    [(".".join(key), partial(apply, key)) for key in plan]
    + [(step.__name__, step) for step in (migrate, create_users, undo_inner_block, delete_user)]
    + [(operation.describe(), partial(shop.apply, operation)) for operation in shop.operations]
    + [("users", users)],
    connection.close,
)
