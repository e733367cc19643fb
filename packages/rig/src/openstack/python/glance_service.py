"""Glance's WSGI application, adapted for workers that are forked from one process and share one SQLite file."""
import functools
import importlib
import sqlite3.dbapi2
import threading

import glance_store.backend
import oslo_log.log
import sqlalchemy.orm
from glance.common.wsgi_app import init_app

# Glance imports these while it loads or serves its first request.
PRELOADED = (
    'glance.api', 'glance.api.middleware.context', 'glance.api.middleware.gzip',
    'glance.api.middleware.version_negotiation', 'glance.api.v2.router', 'glance.api.versions',
    'glance.db.sqlalchemy.api', 'keystonemiddleware.auth_token', 'oslo_middleware', 'osprofiler.web',
    'sqlalchemy.dialects.sqlite', 'oslo_messaging._drivers.impl_rabbit',
    'castellan.key_manager.barbican_key_manager')


class Cursor(sqlite3.Cursor):
    """Locks at BEGIN, because a deferred transaction fails if another worker writes after its first read."""

    def execute(self, statement, *parameters):
        return super().execute('BEGIN IMMEDIATE' if statement == 'BEGIN' else statement, *parameters)


class Connection(sqlite3.Connection):
    def cursor(self):
        return super().cursor(Cursor)


sqlite3.dbapi2.connect = functools.partial(sqlite3.connect, factory=Connection, timeout=120)
# Disable oslo.log's pipe-based log lock. Forked workers would share the pipe and deadlock.
oslo_log.log._fix_eventlet_logging = lambda: None

for name in PRELOADED:
    importlib.import_module(name)
glance_store.backend._list_opts()  # imports every store's driver
sqlalchemy.orm.configure_mappers()


def load() -> object:
    """Waits for Glance's staging cleanup thread. Workers that fork while it holds SQLite's mutex would deadlock."""
    before = set(threading.enumerate())
    application = init_app()
    for thread in set(threading.enumerate()) - before:
        thread.join()
    return application
