import { formatBytes, formatDuration, isSameName, parseBytes, parseDuration } from '@quarry/runtime';
import { anyTable, choice, described, finite, parseWith, strictTable, tryParse } from '@quarry/runtime/schema';
import type { Problem, Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { SeederError } from './seeder-error.ts';
import type { ListedImage } from './watch-state.ts';

/** A rule matches an image if all of its conditions hold. An empty list matches any image. */
export interface WatchRule {
  readonly name: string;
  /** `on-request` means that the image is read only when a host requests or offers it. */
  readonly action: 'take' | 'on-request' | 'skip';
  /** Images with a higher priority are read first. */
  readonly priority: number;
  readonly visibility: readonly string[];
  /** Glob patterns, one of which must match the entire name. `*` matches any text, and `?` any single character. */
  readonly names: readonly string[];
  /** The image must have one of these tags. */
  readonly tags: readonly string[];
  /** Project IDs. The image must belong to one of these projects. */
  readonly projects: readonly string[];
  /** The image must have all these properties. */
  readonly properties: Readonly<Record<string, string>>;
  readonly minBytes: number;
  readonly maxBytes: number;
  /** Maximum time since the image was created. Always matches if the origin does not report a creation time. */
  readonly maxAgeMs: number;
}

/** The first matching rule applies. Images that match no rule are skipped. */
export interface WatchPolicy {
  readonly rules: readonly WatchRule[];
  /** The Glance stores at this site, if there are other sites. The rules apply to their images only on request. */
  readonly stores?: readonly string[];
}

/** The `rule` of an image that is only in other sites' stores, and that no host here has requested. */
export const OTHER_STORE_RULE = 'watch.stores';

export interface PolicyDecision {
  readonly isSelected: boolean;
  /** Whether the rule selects the image even if no host has requested it. */
  readonly isTaken: boolean;
  /** Name of the matching rule. */
  readonly rule: string | undefined;
  readonly priority: number;
  /** Explanation shown to operators. */
  readonly reason: string;
}

export const anyImage: Omit<WatchRule, 'name'> = Object.freeze({
  action: 'take',
  priority: 0,
  visibility: [],
  names: [],
  tags: [],
  projects: [],
  properties: {},
  minBytes: 0,
  maxBytes: Infinity,
  maxAgeMs: Infinity,
});

/**
 * The default rules select public images, recent snapshots, and community images, which any user can create. Other
 * private images are read only on demand.
 */
export function defaultPolicy(recentMs: number): WatchPolicy {
  return {
    rules: [
      { ...anyImage, name: 'public', priority: 10, visibility: ['public'] },
      {
        ...anyImage,
        name: 'shelved',
        priority: 5,
        visibility: ['private', 'shared'],
        names: ['*-shelved'],
        maxAgeMs: recentMs,
      },
      { ...anyImage, name: 'snapshots', properties: { image_type: 'snapshot' }, maxAgeMs: recentMs },
      { ...anyImage, name: 'community', visibility: ['community'] },
      { ...anyImage, name: 'others', action: 'on-request' },
    ],
  };
}

/**
 * The policy for origins that provide only file names, such as a directory. It selects every file, because operators
 * put files there only to have them seeded.
 */
export const selectAll: WatchPolicy = Object.freeze({ rules: [{ ...anyImage, name: 'all' }] });

const EFFECTS = {
  take: 'selects the image',
  'on-request': 'reads the image only on demand',
  skip: 'skips the image',
} as const;

/** Applies the policy to an image. `isRequested` means that a host has requested or offered the image. */
export function evaluateImage(
  { rules, stores = [] }: WatchPolicy,
  image: ListedImage,
  wallMs: number,
  isRequested = false,
): PolicyDecision {
  if (image.unreadable !== undefined) return skipped(image.unreadable);
  if (image.status === 'deactivated') return skipped('the image is deactivated in Glance');
  if (image.status !== 'active' || image.imageBytes === undefined || image.content === undefined)
    return skipped(`the image has no data yet (status: ${image.status})`);
  if (image.imageBytes === 0) return skipped('the image is empty. Volume snapshots store their data in Cinder');
  // Glance reports `stores` only if it is configured for multiple stores.
  if (!isRequested && image.properties.stores?.split(',').some((store) => isAmong(store, stores)) === false)
    return { ...skipped('the image is in no store of this site (watch.stores)'), rule: OTHER_STORE_RULE };
  let nearest: { readonly rule: WatchRule; readonly misses: readonly string[] } | undefined;
  for (const rule of rules) {
    const misses = missesOf(rule, image, wallMs);
    if (misses.length === 0) {
      const isSelected = rule.action === 'take' || (rule.action === 'on-request' && isRequested);
      const reason = `rule "${rule.name}" ${EFFECTS[rule.action]}`;
      return { isSelected, isTaken: rule.action === 'take', rule: rule.name, priority: rule.priority, reason };
    }
    const isNearer = nearest === undefined || misses.length < nearest.misses.length;
    if (rule.action === 'take' && isNearer) nearest = { rule, misses };
  }
  return skipped(
    nearest === undefined
      ? 'no rule selects any image'
      : `no rule selects the image. The closest is "${nearest.rule.name}": ${nearest.misses.join(', ')}`,
  );
}

function skipped(reason: string): PolicyDecision {
  return { isSelected: false, isTaken: false, rule: undefined, priority: 0, reason };
}

/** Explains why an image does not match a rule. */
function missesOf(rule: WatchRule, image: ListedImage, wallMs: number): string[] {
  const misses: string[] = [];
  const check = (isTrue: boolean, miss: () => string): void => {
    if (!isTrue) misses.push(miss());
  };
  const size = image.imageBytes ?? 0;
  const ageMs = image.createdAtMs === undefined ? 0 : wallMs - image.createdAtMs;
  check(isAmong(image.visibility, rule.visibility), () => `its visibility is ${image.visibility ?? 'unknown'}`);
  check(
    rule.names.length === 0 || rule.names.some((glob) => globMatcher(glob)(image.name)),
    () => 'its name does not match',
  );
  check(
    rule.tags.length === 0 || image.tags.some((tag) => isAmong(tag, rule.tags)),
    () => 'it has none of the required tags',
  );
  check(isAmong(image.owner, rule.projects), () => 'it belongs to another project');
  for (const [key, value] of Object.entries(rule.properties))
    check(
      Object.entries(image.properties).some(([name, has]) => isSameName(name, key) && isAmong(has, [value])),
      () => `its property ${key} is not ${value}`,
    );
  check(
    size >= rule.minBytes,
    () => `its size ${formatBytes(size)} is below the minimum of ${formatBytes(rule.minBytes)}`,
  );
  check(
    size <= rule.maxBytes,
    () => `its size ${formatBytes(size)} is above the maximum of ${formatBytes(rule.maxBytes)}`,
  );
  check(ageMs <= rule.maxAgeMs, () => `it is older than ${formatDuration(rule.maxAgeMs)}`);
  return misses;
}

function isAmong(value: string | undefined, wanted: readonly string[]): boolean {
  return wanted.length === 0 || (value !== undefined && wanted.some((one) => isSameName(one, value)));
}

/**
 * Creates a case-sensitive matcher for the entire text, regardless of its Unicode normalization form. `*` matches any
 * text, and `?` any single character.
 */
export function globMatcher(pattern: string): (text: string) => boolean {
  const source = pattern.replace(/\*+|\?|[^*?]+/g, (part) => {
    if (part.startsWith('*')) return '.*';
    return part === '?' ? '.' : part.normalize('NFKC').replace(/[.*?+^${}()|[\]\\]/g, '\\$&');
  });
  const expression = new RegExp(`^${source}$`, 'su');
  return (text) => expression.test(text.normalize('NFKC')) || expression.test(text.normalize('NFC'));
}

const texts = v.optional(described('a list of strings', v.array(v.pipe(v.string(), v.nonEmpty()))), []);
// Sizes and ages must be strings, because a bare number would have no unit.
const size = described(
  'a size such as "20GiB"',
  v.pipe(v.string(), v.transform<string, number | undefined>(parseBytes)),
);
const age = described(
  'a duration such as "30d" or "12h"',
  v.pipe(v.string(), v.transform<string, number | undefined>(parseDuration)),
);
/** `v.record` would drop a property named `constructor`, which would make the rule match more images than intended. */
const properties = described(
  'a table of strings: { image_type = "snapshot" }',
  v.custom<WatchRule['properties']>(
    (table) => v.is(anyTable, table) && v.is(v.array(v.string()), Object.values(table)),
  ),
);

const ruleSchema: Schema<WatchRule> = v.pipe(
  strictTable({
    name: described('a non-empty string', v.pipe(v.string(), v.regex(/\S/))),
    action: v.optional(choice('take', 'on-request', 'skip'), anyImage.action),
    priority: v.optional(described('a number', finite), anyImage.priority),
    visibility: v.optional(v.array(choice('public', 'community', 'shared', 'private'), 'a list of strings'), []),
    names: texts,
    tags: texts,
    projects: texts,
    properties: v.optional(properties, {}),
    minSize: v.optional(size),
    maxSize: v.optional(size),
    maxAge: v.optional(age),
  }),
  v.transform(({ minSize = 0, maxSize = Infinity, maxAge = Infinity, ...rule }) => ({
    ...rule,
    minBytes: minSize,
    maxBytes: maxSize,
    maxAgeMs: maxAge,
  })),
);

const NO_RULE = 'the policy has no [[rule]], so it would select no images';
const policySchema = strictTable({ rule: v.pipe(v.array(v.unknown()), v.nonEmpty()) });

/**
 * Parses a policy, whose `rule` key is an array of tables (see docs/reference/caches.md). `where` is the file name used
 * in error messages.
 * @throws SeederError SEEDER_BAD_POLICY
 */
export function parsePolicy(document: unknown, where: string): WatchPolicy {
  const bad = (why: string): SeederError =>
    new SeederError('SEEDER_BAD_POLICY', `${where}: ${why}`, { details: { where } });
  const { rule: tables } = parseWith(policySchema, document, ({ kind, key }) =>
    bad(kind === 'unknown' ? `"${key}" is not allowed. A policy consists only of [[rule]] tables` : NO_RULE),
  );
  const rules: WatchRule[] = [];
  for (const [index, table] of tables.entries()) {
    const title = tryParse(v.object({ name: v.string() }), table)?.name;
    const place = `rule ${index + 1}${title === undefined ? '' : ` ("${title}")`}`;
    const rule = parseWith(ruleSchema, table, (problem) => bad(`${place}: ${explain(problem)}`));
    if (rule.minBytes > rule.maxBytes) throw bad(`${place}: minSize is greater than maxSize`);
    if (rules.some(({ name }) => name === rule.name))
      throw bad(`rule ${index + 1}: an earlier rule already has the name "${rule.name}"`);
    rules.push(rule);
  }
  if (!rules.some(({ action }) => action !== 'skip'))
    throw bad('no rule has action = "take", so the policy would select no images');
  return { rules };
}

function explain({ kind, key, description, value }: Problem): string {
  if (kind === 'unknown') return `unknown key "${key}". Allowed keys: ${description}`;
  if (kind === 'missing') return `missing required key "${key}"`;
  const subject = key.endsWith(']') ? key.replace(/\[\d+\]$/, ' contains') : `${key || 'the rule'} is`;
  return `${subject} ${JSON.stringify(value).slice(0, 80)}, but must be ${description}`;
}
