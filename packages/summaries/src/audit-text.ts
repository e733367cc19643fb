/** Puts the audit log into the same words for `quarry audit` and the console. */
import type { AuditEntry, Caller } from './audit.ts';

/** The display names and units of the program that shows the log. */
export interface AuditStyle {
  /** Both lookups return the ID if no name is known. */
  host(peer: string): string;
  image(id: string): string;
  bytes(bytes: number): string;
  duration(ms: number): string;
}

type Fields = Readonly<Record<string, unknown>>;

const IDS = /(12D3KooW\w{30,})|[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/g;
const MAX_LISTED = 10;

const KEY_REASONS = new Map([
  ['token', "for a request with a caller's token"],
  ['upload', "because it already held all of the image's data"],
  ['shelve', 'to hold a replica of the shelved snapshot'],
  ['prefetch', 'for a prefetch'],
  ['base', 'together with the key for a snapshot that borrows its chunks'],
]);

const EVENT_TEXTS = new Map<string, (event: Readonly<Record<string, string | undefined>>) => string>([
  ['join', ({ address }) => `joined from ${address || 'an unknown address'}`],
  ['approve', ({ group }) => `was approved for group "${group}"`],
  ['remove', ({ reason = '' }) => `was removed: ${reason}`],
  [
    'key',
    ({ image, imageName = image, reason = '' }) => {
      const named = imageName === image ? image : `${JSON.stringify(imageName)} (${image})`;
      return `received the key for ${named}, ${KEY_REASONS.get(reason) ?? reason}`;
    },
  ],
]);

/** An empty label shows the value alone. A field that is not listed here is labeled with the words of its name. */
const LABELS = new Map(
  Object.entries({
    uploadBytesPerSecond: 'upload rate',
    downloadBytesPerSecond: 'download rate',
    originBytesPerSecond: 'read rate from Glance',
    originReads: 'concurrent reads from Glance',
    isClusterWide: 'cluster-wide',
    isReset: 'reset to the configured limits',
    isAll: 'all hosts awaiting approval',
    maxBytes: 'cache size',
    lifeMs: 'lifetime',
    percent: 'percentage of hosts',
    peer: 'host',
    node: 'on host',
    nodes: 'hosts',
    unconfirmed: 'not confirmed by',
    what: '',
  }),
);
/** Request fields that do not describe the change. */
const OMITTED = new Set(['digest', 'watch', 'unnamed']);
/** The cluster-wide settings that an `order` entry records. */
const ORDER_KINDS = new Map([
  ['budget', 'set the limits'],
  ['configuredBudget', 'reset to the configured limits'],
]);

/** Drops the request line of each change whose result is also in `entries`. */
export function withoutAnsweredRequests(entries: readonly AuditEntry[]): readonly AuditEntry[] {
  const answered = new Set(entries.flatMap(({ phase, change }) => (phase === 'asked' ? [] : change)));
  return entries.filter(({ phase, change }) => phase !== 'asked' || !answered.has(change));
}

/** Whether the entry records something that happened to a host, rather than a command. */
export function isAuditEvent({ action, what }: AuditEntry): boolean {
  return EVENT_TEXTS.has(action) && typeof fieldsOf(what).peer === 'string';
}

/** Returns an ISO 8601 time. A seeder can log an event long after another seeder signed it. */
export function auditTime({ at, what }: AuditEntry): string {
  const { signedAt } = fieldsOf(what);
  return typeof signedAt === 'string' && signedAt !== '' ? signedAt : at;
}

export function auditCaller(who: Caller, style: AuditStyle): string {
  switch (who.via) {
    case 'socket':
      return `${who.claimedUser || `user ${who.ownerUid}`} on this host`;
    case 'console':
      return `${who.name} in the console`;
    case 'swarm':
      return `host ${style.host(who.peer)}${who.for === undefined ? '' : `, for ${who.for}`}`;
  }
}

/** Describes what an entry changed, such as `upload rate: unlimited → 5.00 MiB/s`. Empty if there is nothing to add. */
export function auditDetails(entry: AuditEntry, style: AuditStyle): string {
  if (isAuditEvent(entry)) {
    const event = entry.what as Readonly<Record<string, string | undefined>>;
    return `${event.host} (${event.peer}) ${EVENT_TEXTS.get(entry.action)?.(event)}`;
  }
  const isTruncated = typeof entry.what === 'string';
  const request = flattened(typeof entry.what === 'string' ? completed(entry.what) : entry.what);
  const before = flattened(entry.before);
  const after = flattened(entry.after);
  const changed = Object.keys(after).filter(
    (key) => key in before && (key in request || JSON.stringify(before[key]) !== JSON.stringify(after[key])),
  );
  return [
    ...Object.entries(request).map(([key, value]) => (changed.includes(key) ? '' : fieldText(key, value, style))),
    ...changed.map(
      (key) => `${labelOf(key)}: ${valueText(key, before[key], style)} → ${valueText(key, after[key], style)}`,
    ),
    entry.action === 'unban' && 'reason' in before
      ? `was banned for: ${valueText('reason', before.reason, style)}`
      : '',
    fieldText('unconfirmed', fieldsOf(fieldsOf(entry.after).cluster).unconfirmed, style),
    isTruncated ? 'the rest of the request was too long to record' : '',
  ]
    .filter((text) => text !== '')
    .join('; ');
}

/** Returns why a change failed, or an empty string. */
export function auditFailure({ error }: AuditEntry, style: AuditStyle): string {
  return withNames(error?.message ?? '', style);
}

function fieldsOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {};
}

/** Gives the limits the same field names, whichever kind of change recorded them. */
function flattened(value: unknown): Fields {
  const { limits, budget, clusterBudget: _, ...fields } = fieldsOf(value);
  const { bytesPerSecond: originBytesPerSecond, reads: originReads } = fieldsOf(budget);
  return { ...fields, ...fieldsOf(limits), ...(budget ? { originBytesPerSecond, originReads } : {}) };
}

/** Recovers the complete values from a long request, which the log stores as truncated JSON. */
function completed(json: string): unknown {
  const start = json.slice(0, json.lastIndexOf(','));
  for (const end of [']}', '}']) {
    try {
      return JSON.parse(start + end);
    } catch {
      // The request was truncated at another depth.
    }
  }
  return {};
}

function labelOf(key: string): string {
  const words = key.replaceAll(/^is(?=[A-Z])|Ms$/g, '').replaceAll(/\B(?=[A-Z])/g, ' ');
  return LABELS.get(key) ?? words.toLowerCase();
}

function fieldText(key: string, value: unknown, style: AuditStyle): string {
  if (OMITTED.has(key) || value === undefined || value === false) return '';
  if (value === true) return labelOf(key);
  const text = valueText(key, value, style);
  if (key === 'kind') return ORDER_KINDS.get(text) ?? text;
  return text === '' || labelOf(key) === '' ? text : `${labelOf(key)}: ${text}`;
}

/** A number's unit comes from the name of its field. */
function valueText(key: string, value: unknown, style: AuditStyle): string {
  if (value === null) return /PerSecond$|Reads$/.test(key) ? 'unlimited' : 'none';
  if (typeof value === 'boolean') return value ? 'yes' : 'no';
  if (typeof value === 'number') {
    if (key.endsWith('PerSecond')) return `${style.bytes(value)}/s`;
    if (/bytes$/i.test(key)) return style.bytes(value);
    return key.endsWith('Ms') ? style.duration(value) : String(value);
  }
  if (typeof value === 'string') {
    // Names are not unique, so the ID stays.
    const named = key === 'reason' ? value : withNames(value, style);
    return named === value ? value : `${named} (${value})`;
  }
  if (Array.isArray(value)) {
    const items = value
      .slice(0, MAX_LISTED)
      .map((item) => (typeof item === 'string' ? withNames(item, style) : valueText(key, item, style)));
    return `${items.join(', ')}${value.length > MAX_LISTED ? ` and ${value.length - MAX_LISTED} more` : ''}`;
  }
  return Object.entries(fieldsOf(value))
    .flatMap(([name, field]) => fieldText(name, field, style) || [])
    .join(', ');
}

function withNames(text: string, style: AuditStyle): string {
  return text.replaceAll(IDS, (id, peer) => (peer === undefined ? style.image(id) : style.host(id)));
}
