/**
 * Checks Glance's policy files for the writes that no harmless request can test, above all deletion. This runs in the
 * CLI rather than in the daemon, because root can read the files and the daemon's user cannot.
 */
import { existsSync } from 'node:fs';
import type { Finding } from '@quarry/summaries';
import { messageOf } from '@quarry/runtime';
import { findOpenRules } from '../glance-policy/find-open-rules.ts';
import { quarryPolicy } from '../glance-policy/quarry-policy.ts';
import { isQuarryFile, mentionsQuarry, readGlancePolicy, rulesOf } from '../glance-policy/read-glance-policy.ts';
import type { GlancePolicy, PolicyFile } from '../glance-policy/read-glance-policy.ts';
import { findingsOf } from '../host.ts';

const USUAL_DIRECTORIES = ['/etc/kolla/glance-api', '/etc/glance'];
const { ok, warning, error } = findingsOf('read-only');

/** `probed` are the daemon's findings. `named` is Glance's configuration directory, if the user specified it. */
export function checkPolicy(probed: readonly Finding[], named: string | undefined): readonly Finding[] {
  const hasPassed = (name: string): boolean => probed.some(({ check, level }) => check === name && level === 'ok');
  if (named === undefined && !hasPassed('read-only')) return [];
  const isBlocked = hasPassed('access-rule');
  const unchecked = (reason: string): Finding[] =>
    isBlocked && named === undefined
      ? []
      : [
          warning(
            `cannot check whether the seeder's account can delete, share or deactivate images: ${reason}`,
            'Only the policy files show this. Run "quarry doctor --glance-config DIRECTORY" as root, with the configuration directory of the Glance API or a current copy of it.',
          ),
        ];
  const directory = named ?? USUAL_DIRECTORIES.find((path) => existsSync(path));
  if (directory === undefined) return unchecked("this host does not have Glance's configuration");
  let policy: GlancePolicy;
  try {
    policy = readGlancePolicy(directory);
  } catch (cause) {
    return unchecked(messageOf(cause));
  }
  if (!policy.files.some(mentionsQuarry)) return unchecked(`${directory} has no policy for the role "quarry"`);
  const regenerate = `Replace Quarry's policy with the output of "quarry glance-policy ${directory}" on every Glance host, and restart Glance.`;
  const findings = [checkWrites(policy.files, directory, regenerate), ...checkOtherUsers(policy.files, regenerate)];
  if (policy.limitsUploadFormats && !isBlocked)
    findings.push(
      error(
        "the seeder's account is not read-only: with allowed_upload_formats, Glance resets another project's staged image when it refuses the account's upload",
        'Only the credential\'s access rule can prevent this. Set "service_token_roles_required = true" as described under "Create a read-only account" in docs/install.md.',
      ),
    );
  return findings;
}

function checkWrites(files: readonly PolicyFile[], directory: string, advice: string): Finding {
  const open = findOpenRules(rulesOf(files));
  if (open.length === 0)
    return ok(`the policy in ${directory} denies deletion and all other writes to the role "quarry"`);
  const message = `the seeder's account is not read-only: the policy in ${directory} does not deny ${open.join(', ')} to the role "quarry"`;
  return error(message, advice);
}

/** Finds the operator's rules that Quarry's file replaces or depends on, because it was written for other rules. */
function checkOtherUsers(files: readonly PolicyFile[], advice: string): Finding[] {
  const others = files.filter((file) => !isQuarryFile(file));
  if (others.some(mentionsQuarry)) return []; // the operator's original rules are unknown
  const overrides = rulesOf(others);
  const expected = quarryPolicy(overrides);
  const effective = rulesOf(files);
  const outdated = [...rulesOf(files.filter(isQuarryFile))].filter(
    ([name, rule]) => rule === effective.get(name) && rule !== expected.get(name),
  );
  const affected = [...overrides].filter(([name, own]) =>
    outdated.some(([other, rule]) =>
      other === name ? rule !== own && !isDefault(name, own) : rule.split(/[ ()]/).includes(`rule:${name}`),
    ),
  );
  if (affected.length === 0) return [];
  const names = affected.map(([name]) => name).join(', ');
  const message = `Quarry's Glance policy was not written for your rules for ${names}, so it can change other users' rights`;
  return [findingsOf('glance-policy').warning(message, advice)];
}

/** Many policy files repeat these two defaults. */
function isDefault(name: string, rule: string): boolean {
  return name === 'context_is_admin' ? rule === 'role:admin' : name.endsWith('default') && rule === '';
}
