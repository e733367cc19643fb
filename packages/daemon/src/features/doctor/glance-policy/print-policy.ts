import { basename, dirname } from 'node:path';
import { stringify } from 'yaml';
import { CliError } from '../../../cli/cli-error.ts';
import type { Terminal } from '../../../cli/terminal.ts';
import { quarryPolicy } from './quarry-policy.ts';
import { isQuarryFile, mentionsQuarry, readGlancePolicy, rulesOf } from './read-glance-policy.ts';

/**
 * Prints the policy for the seeder's account that fits the policy files in Glance's configuration directory.
 * @throws CliError CLI_BAD_ARGUMENT
 */
export function printPolicy(terminal: Terminal, directory: string): void {
  const files = readGlancePolicy(directory).files.filter((file) => !isQuarryFile(file));
  const mixed = files.find(mentionsQuarry);
  if (mixed)
    throw new CliError(
      'CLI_BAD_ARGUMENT',
      `${mixed.path} already has rules for the role "quarry". Run this command on a copy of the directory that has only your own rules`,
    );
  const policy = quarryPolicy(rulesOf(files));
  terminal.result({ rules: Object.fromEntries(policy) }, ({ rules }) => stringify(rules, { lineWidth: 0 }).trimEnd());
  for (const { path, rules } of files)
    if (dirname(path).endsWith('.d') && basename(path) > 'quarry.yaml' && rules.keys().some((name) => policy.has(name)))
      terminal.note(`Glance loads ${path} after quarry.yaml, so name the new file zz-quarry.yaml.`);
}
