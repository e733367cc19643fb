/** Persists this host's pins in the cache itself, so that a pin and its packs either survive or are lost together. */
import type { ImageRef, ManifestId, PackId, PackCache } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { textAs, tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { ownerRules, pinOwners } from '../pin.ts';
import type { PinName, WantedPin } from '../pin.ts';

export interface Pin extends PinName, Pick<WantedPin, 'shelvedOn' | 'baseImage'> {
  /** The requester's peer ID, or empty for a shared pin. */
  readonly requester: string;
  /** Expiry as Unix time, or Infinity if the pin never expires. */
  readonly untilMs: number;
}

export interface SavedPin {
  readonly pin: Pin;
  readonly packs: readonly PackId[];
}

/** Asynchronous calls are serialized, and reject with the cache's errors. */
export interface PinTable {
  find(key: string): SavedPin | undefined;
  all(): Iterable<SavedPin>;
  /** Saves a pin, replacing any with the same key. The pin is durable once this resolves, unless it has no packs. */
  save(pin: Pin, packs: readonly PackId[]): Promise<void>;
  remove(key: string): Promise<void>;
  /** Reconciles the table with the cache, which can open late, fail, or come back empty. */
  load(): Promise<{ readonly found: readonly SavedPin[]; readonly lostKeys: readonly string[] }>;
}

const REASON_PREFIX = 'pin:';

/** JSON serializes Infinity as null, so a null `untilMs` is read back as Infinity. */
const pinSchema = v.object({
  owner: v.picklist(pinOwners),
  image: textAs<ImageRef>(),
  manifest: textAs<ManifestId>(),
  requester: v.string(),
  untilMs: v.nullable(v.number(), Infinity),
  shelvedOn: v.optional(v.object({ host: v.string(), group: v.string() })),
  baseImage: v.optional(textAs<ImageRef>()),
});

export function keyOfPin({ owner, requester, image, manifest }: PinName & Pick<Pin, 'requester'>): string {
  return `${owner} ${requester} ${manifest} ${image}`;
}

/**
 * Decodes a pin from the `reason` string of `PackCache.pin`. Returns undefined for unrelated reasons, and for pins
 * written by a newer version.
 */
export function pinOfReason(reason: string): Pin | undefined {
  return reason.startsWith(REASON_PREFIX) ? tryJson(pinSchema, reason.slice(REASON_PREFIX.length)) : undefined;
}

export function createPinTable(cache: Pick<PackCache, 'pin' | 'unpin' | 'pins' | 'reference'>): PinTable {
  const rows = new Map<string, SavedPin & { readonly reason: string }>();
  const changing = createSemaphore(1);

  const save = async (pin: Pin, packs: readonly PackId[]): Promise<void> => {
    const key = keyOfPin(pin);
    const reason = REASON_PREFIX + JSON.stringify(pin);
    const earlier = rows.get(key);
    if (earlier?.reason === reason && new Set(packs).symmetricDifference(new Set(earlier.packs)).size === 0) return;
    const reference = cache.reference(packs);
    try {
      // `cache.pin` can only add packs to a reason, so a pin that shrinks must be unpinned first. A pin that only grows
      // stays persisted throughout.
      if (earlier?.reason === reason && !new Set(packs).isSupersetOf(new Set(earlier.packs))) await cache.unpin(reason);
      await cache.pin(packs, reason, { isWeak: ownerRules[pin.owner].isWeak });
      rows.set(key, { pin, packs, reason });
      if (earlier && earlier.reason !== reason) await cache.unpin(earlier.reason);
    } finally {
      reference.release();
    }
  };
  const remove = async (key: string): Promise<void> => {
    const row = rows.get(key);
    if (row) await cache.unpin(row.reason);
    rows.delete(key);
  };
  const load: PinTable['load'] = async () => {
    const cached = await cache.pins();
    const lostKeys: string[] = [];
    for (const [key, { reason, packs }] of rows) if (packs.length > 0 && !cached.has(reason)) lostKeys.push(key);
    for (const key of lostKeys) rows.delete(key);
    const known = new Set(Array.from(rows.values(), ({ reason }) => reason));
    const found: SavedPin[] = [];
    for (const [reason, packs] of cached) {
      const pin = known.has(reason) ? undefined : pinOfReason(reason);
      if (!pin) continue;
      if (rows.has(keyOfPin(pin)))
        await cache.unpin(reason); // left over from an interrupted renewal
      else {
        rows.set(keyOfPin(pin), { pin, packs, reason });
        found.push({ pin, packs });
      }
    }
    return { found, lostKeys };
  };

  return {
    find: (key) => rows.get(key),
    all: () => rows.values(),
    save: (pin, packs) => changing.run(() => save(pin, packs)),
    remove: (key) => changing.run(() => remove(key)),
    load: () => changing.run(load),
  };
}
