import { readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { limits } from '@quarry/content';
import { formatBytes, messageOf, readTextFile } from '@quarry/runtime';
import { anyTable, described, parseWith, strictTable } from '@quarry/runtime/schema';
import type { Problem, Schema } from '@quarry/runtime/schema';
import { parse } from 'smol-toml';
import * as v from 'valibot';
import { faults, tables, topKeys } from './scenario-keys.ts';
import type { Key, Keys } from './scenario-keys.ts';
import { ScenarioError } from './scenario.ts';
import type { FaultTable, ImagesTable, Scenario } from './scenario.ts';

/** A bundle has the scenarios next to its `lib` directory. */
const directory = join(import.meta.dirname, import.meta.url.endsWith('.ts') ? '../../scenarios' : '../scenarios');
const suffix = '.toml';

/**
 * Loads a built-in scenario by name (see `scenarioNames`), or a file if the argument contains a slash or ends in
 * `.toml`.
 * @throws ScenarioError SCENARIO_NOT_FOUND, SCENARIO_UNREADABLE, SCENARIO_UNKNOWN_KEY, SCENARIO_BAD_VALUE
 */
export function loadScenario(nameOrPath: string): Scenario {
  const isPath = nameOrPath.includes('/') || nameOrPath.endsWith(suffix);
  if (!isPath && !files().includes(nameOrPath + suffix)) {
    const names = files().map((file) => basename(file, suffix));
    throw new ScenarioError(
      'SCENARIO_NOT_FOUND',
      `unknown scenario "${nameOrPath}"; specify a path that ends in ${suffix}, or one of: ${names.join(', ')}`,
      { details: { name: nameOrPath, names } },
    );
  }
  const file = isPath ? nameOrPath : join(directory, nameOrPath + suffix);
  return scenarioFrom(read(file), isPath ? file : nameOrPath + suffix);
}

/**
 * Parses and validates a scenario's TOML text. `file` appears in error messages and determines the scenario's name.
 * @throws ScenarioError SCENARIO_UNREADABLE, SCENARIO_UNKNOWN_KEY, SCENARIO_BAD_VALUE
 */
export function scenarioFrom(toml: string, file: string): Scenario {
  let document: Record<string, unknown>;
  try {
    document = parse(toml);
  } catch (cause) {
    throw new ScenarioError('SCENARIO_UNREADABLE', `${file} is not valid TOML: ${messageOf(cause)}`, {
      cause,
      details: { file },
    });
  }
  const tables = parseWith(fileSchema, document, (problem) => errorOf(file, problem));
  const scenario = { name: basename(file, suffix), file, ...tables };
  checkScenario(scenario);
  return scenario;
}

/** Lists the name and description of each built-in scenario. */
export function scenarioNames(): readonly { readonly name: string; readonly about: string }[] {
  return files().map((file) => {
    const { name, about = '' } = scenarioFrom(read(join(directory, file)), file);
    return { name, about };
  });
}

function files(): string[] {
  return readdirSync(directory)
    .filter((file) => file.endsWith(suffix))
    .toSorted();
}

function read(file: string): string {
  try {
    return readTextFile(file, { allowPipe: true });
  } catch (cause) {
    throw new ScenarioError('SCENARIO_UNREADABLE', `cannot read the scenario ${file}: ${messageOf(cause)}`, {
      cause,
      details: { file },
    });
  }
}

/** Builds the schema entries for a table, applying defaults. An omitted key without a default becomes undefined. */
function entriesOf<T>(keys: Keys<T>) {
  const entries = Object.entries<Key<unknown>>(keys).map(([name, key]) => {
    const isRequired = key.default === undefined && key.absent === undefined;
    return [name, isRequired ? key.schema : v.optional(key.schema, () => key.default)];
  });
  return Object.fromEntries(entries) as { readonly [Name in keyof T]-?: Schema<T[Name]> };
}

function one<T>(name: string, { keys }: { readonly keys: Keys<T> }, more = {}): Schema<T> {
  const schema = strictTable({ ...entriesOf(keys), ...more }, `a table: [${name}]`);
  return schema as Schema<unknown> as Schema<T>;
}

const many = <T>(name: string, table: Schema<T>) => v.optional(v.array(table, `an array of tables: [[${name}]]`), []);

const kinds = Object.keys(faults);
const kind = described(`one of ${kinds.join(', ')}`, v.picklist(kinds));
/** Selects the schema by `kind`, because each kind of fault has different keys. */
const fault = v.lazy((raw) => {
  if (v.is(v.object({ kind }), raw)) return one<object>('faults', faults[(raw as FaultTable).kind], { kind });
  return v.pipe(described('a table: [faults]', anyTable), v.object({ kind }, v.getDescription(kind)));
}) as Schema<FaultTable>;

/** Validates each table in isolation. Constraints that span several tables are left to `checkScenario`. */
const fileSchema: Schema<Omit<Scenario, 'name' | 'file'>> = strictTable({
  ...entriesOf(topKeys),
  hosts: one('hosts', tables.hosts),
  groups: many('groups', one('groups', tables.groups)),
  zones: v.optional(one('zones', tables.zones), () => undefined),
  origin: v.optional(one('origin', tables.origin), {}),
  images: many('images', one('images', tables.images)),
  unshelves: many('unshelves', one('unshelves', tables.unshelves)),
  shelves: many('shelves', one('shelves', tables.shelves)),
  cached: many('cached', one('cached', tables.cached)),
  faults: many('faults', fault),
});

function errorOf(file: string, { kind, key, description, value }: Problem): ScenarioError {
  const place = { file, path: key };
  if (kind === 'missing') return bad(place, `is missing; it must be ${description}`);
  const given = v.is(anyTable, value) ? '' : `is ${JSON.stringify(value)}, but `;
  if (kind === 'bad') return bad(place, `${given}must be ${description}`, value);
  return new ScenarioError('SCENARIO_UNKNOWN_KEY', `${file}: unknown key ${key}; valid keys: ${description}`, {
    details: { file, key, known: description.split(', ') },
  });
}

/**
 * Checks that references to image sets resolve, and that related keys are consistent.
 * @throws ScenarioError SCENARIO_BAD_VALUE
 */
function checkScenario(scenario: Scenario): void {
  const top: Place = { file: scenario.file, path: '' };
  for (const list of ['images', 'unshelves'] as const)
    if (scenario[list].length === 0) throw bad(at(top, list), `is missing: add at least one [[${list}]] table`);
  for (const [i, images] of scenario.images.entries())
    checkImages(images, scenario.images.slice(0, i), at(top, `images[${i}]`));
  const names = scenario.images.map(({ name }) => name);
  for (const list of ['unshelves', 'shelves', 'cached'] as const) {
    for (const [i, entry] of scenario[list].entries()) {
      if (!names.includes(entry.images)) throw bad(at(top, `${list}[${i}].images`), isNoSet(entry.images, names));
    }
  }
  for (const [i, { images, onReplicaHost }] of scenario.unshelves.entries()) {
    if (onReplicaHost > 0 && scenario.images.find(({ name }) => name === images)?.state !== 'shelved')
      throw bad(at(top, `unshelves[${i}].onReplicaHost`), `requires replicas: set state = "shelved" for "${images}"`);
  }
  for (const [i, images] of scenario.images.entries()) checkState(scenario, images, at(top, `images[${i}].state`));
  if (scenario.content === 'ext4' && !hasOnlySnapshots(scenario))
    throw bad(
      at(top, 'content'),
      'is "ext4", which only supports shelving and unshelving snapshots (images with a base), and no [[cached]] tables',
    );
  const part = scenario.groups.reduce((sum, { hosts }) => sum + (hosts.unit === 'part' ? hosts.amount : 0), 0);
  if (part > 1 + 1e-9)
    throw bad(at(top, 'groups'), `add up to ${Math.round(part * 100)}% of the hosts, but must not exceed 100%`);
  for (const [i, fault] of scenario.faults.entries()) {
    if (fault.kind === 'seedersLeave' && scenario.origin.seeders === 0)
      throw bad(at(top, `faults[${i}].kind`), 'is "seedersLeave", but origin.seeders is 0');
    if (fault.kind === 'originFails' && !scenario.origin.isReadable)
      throw bad(
        at(top, `faults[${i}].kind`),
        'is "originFails", but hosts cannot read from Glance. Set origin.isReadable = true',
      );
  }
}

function checkState({ origin, cached, shelves }: Scenario, { name, state }: ImagesTable, place: Place): void {
  const isIn = (tables: readonly { readonly images: string }[]): boolean =>
    tables.some(({ images }) => images === name);
  if (state !== 'seeded' && (isIn(cached) || isIn(shelves)))
    throw bad(place, `is "${state}", so [[cached]] and [[shelves]] cannot refer to "${name}"`);
  if (state === 'unread' && !origin.isReadable)
    throw bad(place, 'is "unread", but hosts cannot read from Glance. Set origin.isReadable = true');
  if (state === 'seeded' && origin.seeders === 0 && origin.isReadable && !isIn(cached))
    throw bad(place, 'is "seeded", but no seeder or host has a manifest for these images. Set it to "unread"');
}

function hasOnlySnapshots({ images, unshelves, shelves, cached }: Scenario): boolean {
  const snapshots = new Set(images.flatMap(({ name, base }) => (base === undefined ? [] : [name])));
  return cached.length === 0 && [...unshelves, ...shelves].every((wave) => snapshots.has(wave.images));
}

/** How far the shared data may exceed the base image's size, to allow for rounded sizes and percentages. */
const ROUNDING = 1.02;

function checkImages(images: ImagesTable, earlierSets: readonly ImagesTable[], place: Place): void {
  const earlier = earlierSets.map(({ name }) => name);
  if (earlier.includes(images.name))
    throw bad(at(place, 'name'), `is "${images.name}", which an earlier set already uses: choose another name`);
  if (images.maxSize !== undefined && images.maxSize < images.size)
    throw bad(at(place, 'maxSize'), 'must not be smaller than size');
  if (images.base !== undefined && !earlier.includes(images.base))
    throw bad(at(place, 'base'), isNoSet(images.base, earlier));
  if ((images.base === undefined) !== (images.common === undefined))
    throw bad(
      at(place, images.base === undefined ? 'base' : 'common'),
      'is missing: base and common must be specified together',
    );
  const base = earlierSets.find(({ name }) => name === images.base);
  if (base === undefined) return;
  const baseChunks = base.maxSize ?? base.size;
  const commonChunks = images.size * (images.common ?? 0);
  if (commonChunks > ROUNDING * baseChunks) {
    const [common, available] = [commonChunks, baseChunks].map((count) => formatBytes(count * limits.fixedChunkBytes));
    const problem = `amounts to ${common}, but "${base.name}" contains only ${available}: lower it, or increase the size of "${base.name}"`;
    throw bad(at(place, 'common'), problem);
  }
}

function isNoSet(name: string, known: readonly string[]): string {
  const list = known.length === 0 ? 'no set is defined before this one' : known.map((word) => `"${word}"`).join(', ');
  return `is "${name}", but must be the name of an image set: ${list}`;
}

/** The location of a value in a scenario file, such as `images[1]`. An empty path refers to the top level. */
interface Place {
  readonly file: string;
  readonly path: string;
}

function at(place: Place, name: string): Place {
  return { file: place.file, path: place.path === '' ? name : `${place.path}.${name}` };
}

function bad(place: Place, problem: string, value?: unknown): ScenarioError {
  return new ScenarioError('SCENARIO_BAD_VALUE', `${place.file}: ${place.path} ${problem}`, {
    details: { file: place.file, key: place.path, ...(value === undefined ? {} : { value }) },
  });
}
