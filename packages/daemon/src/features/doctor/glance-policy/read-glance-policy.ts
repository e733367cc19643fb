import { existsSync, globSync, readdirSync, statSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import { messageOf, readTextFile } from '@quarry/runtime';
import * as v from 'valibot';
import { parseDocument } from 'yaml';
import { CliError } from '../../../cli/cli-error.ts';
import { evaluateRule } from './evaluate-rule.ts';
import type { Rules } from './find-open-rules.ts';

export interface PolicyFile {
  readonly path: string;
  readonly rules: Rules;
}

export interface GlancePolicy {
  /** In the order in which Glance loads them, so later rules replace earlier ones. */
  readonly files: readonly PolicyFile[];
  /** Whether `allowed_upload_formats` is set. */
  readonly limitsUploadFormats: boolean;
}

/** A rule is a string or, in the oldest syntax, a list of alternatives that are each a list of checks. */
const policyFile = v.nullable(
  v.record(v.string(), v.nullable(v.union([v.string(), v.array(v.union([v.string(), v.array(v.string())]))]))),
);

/**
 * Reads the policy files in Glance's configuration directory, or in a copy of it.
 * @throws CliError CLI_BAD_ARGUMENT if a file cannot be read or is invalid
 */
export function readGlancePolicy(directory: string): GlancePolicy {
  reading(directory, (path) => readdirSync(path));
  const settings = ['glance.conf', 'glance-api.conf', 'glance.conf.d/*.conf', 'glance-api.conf.d/*.conf']
    .flatMap((pattern) => globSync(pattern, { cwd: directory }).toSorted())
    .map((name) => reading(join(directory, name), readTextFile))
    .join('\n');
  // Each of these options exists in only one section.
  const valuesOf = (option: string): string[] =>
    [...settings.matchAll(new RegExp(`^${option} *[=:] *["']?(.*?)["']? *$`, 'gm'))].map(([, value = '']) => value);
  const locate = (path: string): string => {
    const inCopy = join(directory, basename(path));
    return path.startsWith('/') && existsSync(inCopy) ? inCopy : resolve(directory, path);
  };
  const named = valuesOf('policy_file').at(-1);
  const main = (named ? [named] : ['policy.yaml', 'policy.json']).map(locate).find((path) => existsSync(path));
  const directories = valuesOf('policy_dirs');
  const additional = (directories.length > 0 ? directories : ['policy.d'])
    .map(locate)
    .filter((path) => existsSync(path))
    .flatMap((path) => reading(path, filesIn));
  return {
    files: [main ?? [], additional].flat().map((path) => ({ path, rules: reading(path, readRules) })),
    limitsUploadFormats: Boolean(valuesOf('allowed_upload_formats').at(-1)),
  };
}

/** Combines the files' rules as Glance does. */
export function rulesOf(files: readonly PolicyFile[]): Rules {
  return new Map(files.flatMap(({ rules }) => [...rules]));
}

/** Whether the file is the output of `quarry glance-policy`, or the policy from the installation guide. */
export function isQuarryFile({ path }: PolicyFile): boolean {
  return path.endsWith('quarry.yaml');
}

export function mentionsQuarry({ rules }: PolicyFile): boolean {
  return rules.values().some((rule) => /\brole:quarry\b/i.test(rule));
}

/** Glance loads every file that is not hidden, whatever its extension. */
function filesIn(directory: string): string[] {
  const names = readdirSync(directory).filter((name) => !name.startsWith('.'));
  return names
    .toSorted()
    .map((name) => join(directory, name))
    .filter((path) => !statSync(path).isDirectory());
}

function readRules(path: string): Rules {
  const document = parseDocument(readTextFile(path), { uniqueKeys: false, merge: true, logLevel: 'silent' });
  const [problem] = document.errors;
  if (problem) throw new Error(`line ${problem.linePos?.[0].line} is not valid YAML`);
  const parsed = v.safeParse(policyFile, document.toJS());
  if (!parsed.success) throw new Error('the file is not a list of policy rules');
  const rules = new Map(Object.entries(parsed.output ?? {}).map(([name, rule]) => [name, textOf(rule ?? '')]));
  for (const rule of rules.values()) evaluateRule(rule, () => undefined);
  return rules;
}

function textOf(rule: string | readonly (string | readonly string[])[]): string {
  if (rule.length === 0) return '';
  if (typeof rule === 'string') return rule.replaceAll(/\s+/g, ' ');
  const alternatives = rule.filter((checks) => checks.length > 0).map((checks) => [checks].flat().join(' and '));
  return alternatives.join(' or ') || '!';
}

function reading<Result>(path: string, read: (path: string) => Result): Result {
  try {
    return read(path);
  } catch (cause) {
    throw new CliError('CLI_BAD_ARGUMENT', `cannot read ${path}: ${messageOf(cause)}`, { cause });
  }
}
