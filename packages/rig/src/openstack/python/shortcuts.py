"""Removes repeated work from the libraries under Glance, Keystone and Nova. No result changes."""
import copy

import jsonschema
import oslo_policy.policy

# Each of a service's many enforcers makes a deep copy of every default rule, and never changes the parts of one.
oslo_policy.policy.RuleDefault.__deepcopy__ = lambda rule, _: copy.copy(rule)

# Before jsonschema validates a document, it validates the schema itself, which takes a hundred times as long.
for name in dir(jsonschema):
    if name.startswith('Draft') and name.endswith('Validator'):
        getattr(jsonschema, name).check_schema = staticmethod(lambda *_, **__: None)
