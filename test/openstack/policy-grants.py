"""Prints what Glance's own policy engine allows.

Standard input is a JSON list of [policy directory, enforce_new_defaults]. The output has one list of
"USER RULE TARGET" for each.
"""

import json
import logging
import sys
import warnings

from glance import policies
from oslo_config import cfg
from oslo_context.context import RequestContext
from oslo_policy import policy

USERS = {
    "admin": {"project_id": "ops", "roles": ["admin", "member", "reader"]},
    "operator": {"project_id": "ops", "roles": ["operator", "member", "reader"]},
    "owner": {"project_id": "alpha", "roles": ["member", "reader"]},
    "only-member": {"project_id": "alpha", "roles": ["member"]},
    "reader": {"project_id": "alpha", "roles": ["reader"]},
    "legacy": {"project_id": "alpha", "roles": ["_member_"]},
    "guest": {"project_id": "beta", "roles": ["member", "reader"]},
    "stranger": {"project_id": "gamma", "roles": ["member", "reader"]},
    "auditor": {"system_scope": "all", "roles": ["reader"]},
    "unscoped": {"roles": []},
    "quarry": {"project_id": "quarry", "roles": ["quarry"]},
}
IMAGE = {"owner": "alpha", "project_id": "alpha", "status": "queued", "protected": False, "visibility": "private"}
IMAGES = {
    "private": IMAGE,
    "protected": {**IMAGE, "protected": True},
    "shared": {**IMAGE, "visibility": "shared", "member_id": "beta"},
    "public": {**IMAGE, "visibility": "public"},
}
RULES = [rule for rule in policies.list_rules() if isinstance(rule, policy.DocumentedRuleDefault)]
NAMES = [rule.name for rule in RULES if "_task" not in rule.name] + ["add_metadef_namespace", "get_metadef_namespaces"]


def targets_of(name: str, context: RequestContext) -> dict:
    own = context.project_id
    if name == "context_is_admin":
        return {"request": context.to_dict()}
    if name == "add_image":
        return {"new": {"owner": own, "project_id": own, "visibility": "private"}}
    if name == "get_images" or "metadef" in name:
        return {"all": {"project_id": own}}
    return IMAGES


def grants(directory: str, is_new: bool) -> list:
    conf = cfg.ConfigOpts()
    conf([], default_config_files=[])
    enforcer = policy.Enforcer(conf, policy_file=f"{directory}/policy.yaml", overwrite=False)
    conf.set_override("policy_dirs", [f"{directory}/policy.d"], "oslo_policy")
    conf.set_override("enforce_new_defaults", is_new, "oslo_policy")
    enforcer.register_defaults(policies.list_rules())
    enforcer.load_rules()
    enforcer.use_conf = False  # otherwise every check looks for changed files
    found = []
    for user, fields in USERS.items():
        context = RequestContext(user_id=user, **fields)
        credentials = dict(context.to_policy_values())
        for name in sorted({"context_is_admin", *NAMES}):
            rule = enforcer.rules[name]
            allowed = [key for key, target in targets_of(name, context).items() if rule(target, credentials, enforcer)]
            found += [f"{user} {name} {key}" for key in allowed]
    return found


logging.disable()
warnings.simplefilter("ignore")
json.dump([grants(*case) for case in json.load(sys.stdin)], sys.stdout)
