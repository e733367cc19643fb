import { findOpenRules, type Rules } from './find-open-rules.ts';

/**
 * By default, each of these rules allows administrators and the owner's members, and without `enforce_new_defaults` it
 * allows everybody. A policy cannot read that setting, or refer to the default of a rule that it replaces, so it asks
 * these rules instead.
 */
const WITNESSES = [
  'reactivate',
  'delete_member',
  'set_image_location',
  'add_member',
  'deactivate',
  'communitize_image',
  'delete_image',
  'modify_image',
];

const HELPERS = {
  quarry_account:
    'role:quarry or (project_id:None and domain_id:None and system_scope:None and None:%(owner)s and not rule:quarry_target_is_image)',
  quarry_target_is_image: 'True:%(protected)s or False:%(protected)s',
  quarry_upload_conflicts: "'saving':%(status)s or 'uploading':%(status)s or 'importing':%(status)s",
  quarry_visible:
    "project_id:%(project_id)s or project_id:%(member_id)s or 'public':%(visibility)s or 'community':%(visibility)s or 'shared':%(visibility)s",
};

/**
 * Returns the rules that let the role `quarry` read all images and deny its writes. Other users retain the rights that
 * `overrides`, the operator's own rules, give them. docs/install.md shows the result without overrides.
 */
export function quarryPolicy(overrides: Rules): Rules {
  const own = (name: string): string | undefined =>
    overrides.has(name) ? `(${overrides.get(name) || '@'})` : undefined;
  const without = (name: string, who: string): string => [`not ${who}`, own(name) ?? []].flat().join(' and ');
  const stock = (role: string, which: string): string =>
    `(role:${role} and ${which}) or rule:quarry_admin_or_old_defaults`;
  const reads = (name: string, otherwise: string): string => `role:quarry or ${own(name) ?? otherwise}`;
  const uploaders = overrides.has('upload_image')
    ? `(${without('upload_image', 'role:quarry')})`
    : stock('member', 'project_id:%(project_id)s');
  const policy = new Map(
    Object.entries({
      context_is_admin: `${own('context_is_admin') ?? 'role:admin'} or (role:quarry and user_id:%(user)s and not rule:quarry_target_is_image)`,
      default: without('default', 'rule:quarry_account'),
      metadef_default: without('metadef_default', 'role:quarry'),
      get_images: reads('get_images', stock('reader', 'project_id:%(project_id)s')),
      get_image: reads('get_image', stock('reader', 'rule:quarry_visible')),
      download_image: reads('download_image', stock('member', 'rule:quarry_visible')),
      upload_image: `(role:quarry and rule:quarry_upload_conflicts) or ${uploaders}`,
      ...HELPERS,
      quarry_admin_or_old_defaults: adminOrOldDefaults(overrides),
    }),
  );
  // The account check recognizes the policy by this refusal.
  if (overrides.has('get_metadef_namespaces'))
    policy.set('get_metadef_namespaces', without('get_metadef_namespaces', 'role:quarry'));
  for (const name of findOpenRules(new Map([...overrides, ...policy])))
    if (overrides.has(name) && !policy.has(name)) policy.set(name, without(name, 'rule:quarry_account'));
  return policy;
}

/** Two of three witnesses decide, so that the result survives a later override of any one of them. */
function adminOrOldDefaults(overrides: Rules): string {
  const unchanged = WITNESSES.filter((name) => !overrides.has(name)).map((name) => `rule:${name}`);
  const [a = 'rule:context_is_admin', b = a, c = a] = unchanged;
  // The new defaults of the witnesses also allow members, whom that of `modify_member` excludes.
  return `((${a} and ${b}) or (${c} and (${a} or ${b}))) and (role:admin or not role:member or rule:modify_member)`;
}
