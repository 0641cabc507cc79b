"""Creates xcron's tables. Tables that `create_table` has made are kept, with their rows."""

from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from xcron._sql import RUNS, TIMERS, Rows


def create_tables(_: object, editor: BaseDatabaseSchemaEditor) -> None:
    for table in TIMERS, RUNS:
        Rows(editor.connection, table).create()


class Migration(migrations.Migration):
    # Migrating backwards keeps the tables, because dropping them would cancel every timer.
    operations = (migrations.RunPython(create_tables, migrations.RunPython.noop),)
