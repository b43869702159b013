"""A Django application whose queries run in the thread of `sync_to_async`, as those of `Model.objects.acount()` do."""

import asyncio

import django
import ringwise
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection

if not settings.configured:
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "ledger.sqlite3"}})
    django.setup()
app = ringwise.App("ledger")


@sync_to_async
def query_and_break_connection():
    [one] = connection.cursor().execute("select 1").fetchone()
    connection.connection.close()
    return one


@app.task
async def count():
    return await query_and_break_connection()


@app.task
def count_in_own_loop():
    return asyncio.run(query_and_break_connection())
