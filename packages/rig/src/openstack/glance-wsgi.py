"""Glance's WSGI application, adapted for workers that are forked from one process and share one SQLite file."""
import functools
import sqlite3.dbapi2

import oslo_log.log
from glance.common.wsgi_app import init_app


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

application = init_app()
