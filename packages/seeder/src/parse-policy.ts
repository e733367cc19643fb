import { parseBytes, parseDuration } from '@quarry/runtime';
import { SeederError } from './seeder-error.ts';
import { anyImage } from './watch-policy.ts';
import type { WatchPolicy, WatchRule } from './watch-policy.ts';
import { isTable } from './watch-state.ts';

const VISIBILITIES = ['public', 'community', 'shared', 'private'];
const KEYS = [
  'name',
  'action',
  'priority',
  'visibility',
  'names',
  'tags',
  'projects',
  'properties',
  'minSize',
  'maxSize',
  'maxAge',
];

/**
 * Parses rules: a list `rule` of tables (docs/planning.md). `where` is the file for error messages.
 * @throws SeederError SEEDER_BAD_POLICY
 */
export function parsePolicy(document: unknown, where: string): WatchPolicy {
  const bad = (why: string): SeederError =>
    new SeederError('SEEDER_BAD_POLICY', `${where}: ${why}`, { details: { where } });
  if (!isTable(document)) throw bad('it is not a table');
  const other = Object.keys(document).find((key) => key !== 'rule');
  if (other !== undefined) throw bad(`"${other}" is not allowed. A policy is a list of [[rule]]`);
  const { rule: rules } = document;
  if (!Array.isArray(rules) || rules.length === 0) throw bad('it has no [[rule]], so it would select no image');
  const parsed = rules.map((table: unknown, index) =>
    ruleOf(table, (why) => bad(`rule ${index + 1}${titleOf(table)}: ${why}`)),
  );
  const names = new Set<string>();
  for (const [index, { name }] of parsed.entries()) {
    if (names.has(name)) throw bad(`rule ${index + 1}: an earlier rule already has the name "${name}"`);
    names.add(name);
  }
  if (!parsed.some(({ action }) => action === 'take'))
    throw bad('no rule has action = "take", so it would select no image');
  return { rules: parsed };
}

type Bad = (why: string) => SeederError;

function ruleOf(table: unknown, bad: Bad): WatchRule {
  if (!isTable(table)) throw bad('it is not a table');
  const unknown = Object.keys(table).find((key) => !KEYS.includes(key));
  if (unknown !== undefined) throw bad(`unknown key "${unknown}". Allowed are ${KEYS.join(', ')}`);
  const { name, action = anyImage.action, priority = anyImage.priority } = table;
  if (typeof name !== 'string' || name.trim() === '') throw bad('it needs a name');
  if (action !== 'take' && action !== 'skip') throw bad(`action is ${show(action)}, but must be "take" or "skip"`);
  if (typeof priority !== 'number' || !Number.isFinite(priority))
    throw bad(`priority is ${show(priority)}, but must be a number`);
  const visibility = textsOf(table, 'visibility', bad);
  const strange = visibility.find((word) => !VISIBILITIES.includes(word));
  if (strange !== undefined)
    throw bad(`visibility has ${show(strange)}, but must be one of ${VISIBILITIES.join(', ')}`);
  const amount = (
    key: string,
    parse: (text: string | number) => number | undefined,
    says: string,
    otherwise: number,
  ): number => {
    const raw = table[key];
    if (raw === undefined) return otherwise;
    const value = typeof raw === 'string' || typeof raw === 'number' ? parse(raw) : undefined;
    if (value === undefined) throw bad(`${key} is ${show(raw)}, but must be ${says}`);
    return value;
  };
  const rule = {
    name,
    action,
    priority,
    visibility,
    names: textsOf(table, 'names', bad),
    tags: textsOf(table, 'tags', bad),
    projects: textsOf(table, 'projects', bad),
    properties: propertiesOf(table.properties, bad),
    minBytes: amount('minSize', parseBytes, 'a size such as "20GiB"', anyImage.minBytes),
    maxBytes: amount('maxSize', parseBytes, 'a size such as "20GiB"', anyImage.maxBytes),
    maxAgeMs: amount('maxAge', parseAge, 'a duration such as "30d" or "12h"', anyImage.maxAgeMs),
  } as const;
  if (rule.minBytes > rule.maxBytes) throw bad('minSize is above maxSize');
  return rule;
}

/** A number needs a unit. */
function parseAge(text: string | number): number | undefined {
  return typeof text === 'string' ? parseDuration(text) : undefined;
}

function textsOf(table: Readonly<Record<string, unknown>>, key: string, bad: Bad): readonly string[] {
  const value = table[key] ?? [];
  if (Array.isArray(value) && value.every((item) => typeof item === 'string' && item !== '')) return value as string[];
  throw bad(`${key} is ${show(value)}, but must be a list of strings`);
}

function propertiesOf(value: unknown, bad: Bad): Readonly<Record<string, string>> {
  if (value === undefined) return {};
  if (isTable(value)) {
    const entries = Object.entries(value);
    if (entries.every((entry): entry is [string, string] => typeof entry[1] === 'string'))
      return Object.fromEntries(entries);
  }
  throw bad(`properties is ${show(value)}, but must be a table of strings: { image_type = "snapshot" }`);
}

function titleOf(table: unknown): string {
  return isTable(table) && typeof table.name === 'string' ? ` ("${table.name}")` : '';
}

function show(value: unknown): string {
  return (JSON.stringify(value) ?? String(value)).slice(0, 80);
}
