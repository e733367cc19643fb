"""Keystone's WSGI application."""
import importlib

import sqlalchemy.orm
from keystone.server.wsgi import initialize_public_application

# Keystone imports these while it loads.
for name in ('application_credential', 'assignment', 'credential', 'endpoint_policy', 'federation', 'identity', 'limit',
             'oauth1', 'policy', 'resource', 'revoke', 'trust'):
    importlib.import_module(f'keystone.{name}.backends.sql')
sqlalchemy.orm.configure_mappers()

load = initialize_public_application
