"""Upgrades a database through Alembic revisions, and downgrades it again. The argument is the URL of the database."""

import io
import sys
import tempfile
from functools import partial
from pathlib import Path

import psycopg
import sqlalchemy as sa
from alembic import command
from alembic.config import Config

from stepper import serve

ENV = """
from alembic import context
context.configure(connection=context.config.attributes["connection"])
with context.begin_transaction():
    context.run_migrations()
"""

# Each revision has its name, its upgrade and its downgrade.
REVISIONS = [
    ("create", 'op.create_table("account", sa.Column("id", sa.Integer, primary_key=True), '
     'sa.Column("name", sa.String(20)), sa.Column("note", sa.Text, server_default="note"), '
     'sa.Column("level", sa.Integer, server_default="3"))', 'op.drop_table("account")'),
    ("add", 'op.add_column("account", sa.Column("mail", sa.Text, server_default="none", nullable=False))',
     'op.drop_column("account", "mail")'),
    ("unique", 'op.create_unique_constraint("account_once", "account", ["name"])',
     'op.drop_constraint("account_once", "account")'),
    ("rename", 'op.alter_column("account", "level", new_column_name="grade")',
     'op.alter_column("account", "grade", new_column_name="level")'),
    ("drop", 'op.drop_column("account", "note")', 'op.add_column("account", sa.Column("note", sa.Text))'),
    ("widen", 'op.alter_column("account", "name", type_=sa.String(80))',
     'op.alter_column("account", "name", type_=sa.String(20))'),
]

engine = sa.create_engine("postgresql+psycopg://", creator=partial(psycopg.connect, sys.argv[1]), poolclass=sa.NullPool)


def move(config, action, revision):
    with engine.begin() as connection:
        config.attributes["connection"] = connection
        action(config, revision)
    with engine.begin() as connection:
        connection.execute(sa.text("INSERT INTO account (name) VALUES (:n)"), {"n": f"{action.__name__} {revision}"})
        return sorted(map(tuple, connection.execute(sa.text("SELECT * FROM account"))))


with tempfile.TemporaryDirectory() as directory:
    Path(directory, "env.py").write_text(ENV)
    Path(directory, "versions").mkdir()
    names = [name for name, _, _ in REVISIONS]
    for previous, (name, up, down) in zip([None] + names, REVISIONS):
        Path(directory, "versions", name + ".py").write_text(
            f"import sqlalchemy as sa\nfrom alembic import op\nrevision, down_revision = {name!r}, {previous!r}\n"
            f"def upgrade(): {up}\ndef downgrade(): {down}\n")
    config = Config(stdout=io.StringIO())
    config.set_main_option("script_location", directory)
    serve(
        [(f"upgrade to {name}", partial(move, config, command.upgrade, name)) for name in names]
        + [(f"downgrade to {name}", partial(move, config, command.downgrade, name)) for name in names[-2::-1]],
        engine.dispose,
    )
