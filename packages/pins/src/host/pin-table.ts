/** Saves the pins of this host in its cache, so that a pin and its packs are kept and lost together. */
import type { ImageRef, ManifestId, PackId, PackCache } from '@quarry/content';
import { createSemaphore } from '@quarry/runtime';
import { textAs, tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { ownerRules, pinOwners } from '../pin.ts';
import type { PinName, WantedPin } from '../pin.ts';

export interface Pin extends PinName, Pick<WantedPin, 'shelvedOn' | 'baseImage'> {
  /** Peer id of the requester. Empty for a shared pin. */
  readonly requester: string;
  /** Unix time of its end. Infinity: it has none. */
  readonly untilMs: number;
}

export interface SavedPin {
  readonly pin: Pin;
  readonly packs: readonly PackId[];
}

/** The calls run one after another. They reject with the errors of the cache. */
export interface PinTable {
  find(key: string): SavedPin | undefined;
  all(): Iterable<SavedPin>;
  /** Replaces the pin with the same key. Durable when resolved, unless the pin has no packs. */
  save(pin: Pin, packs: readonly PackId[]): Promise<void>;
  remove(key: string): Promise<void>;
  /** Compares the table with the cache, which can open late, fail, and come back empty. */
  load(): Promise<{ readonly found: readonly SavedPin[]; readonly lostKeys: readonly string[] }>;
}

const REASON_PREFIX = 'pin:';

/** JSON has no Infinity, and writes null. */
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

/** Decodes a `reason` of `PackCache.pin`. Undefined for other reasons, and for pins of a later version. */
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
      // The cache only adds packs to a reason. A pin that only grows stays saved all the time.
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
        await cache.unpin(reason); // a renewal was interrupted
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
