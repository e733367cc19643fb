import { imageKeyOf, imageLocator, openTombstone, TOMBSTONE_MS } from '@quarry/content';
import type { ImageKey, ImageLocator, ImageRecord, Tombstone } from '@quarry/content';
import type { RelayedTombstone } from '@quarry/tracker';
import { setRecent, type Clock } from '@quarry/runtime';
import { isTrusted } from '../resolving/usable-records.ts';
import type { ClusterImagesDeps, ImageHandlers } from './images-port.ts';
import { isPublic, topicsOf } from './records.ts';

const MAX_TOMBSTONES = 65_536;

/** The tombstones signed by seeders. A tombstone deletes all earlier records of its image. */
export interface Tombstones {
  /** Verifies and applies a tombstone. */
  receive(key: ImageKey, signed: Uint8Array): void;
  /** Calls `onTombstoned` for those of the given local records that a tombstone covers. */
  readonly apply: (records: readonly ImageRecord[]) => void;
  readonly covers: (image: ImageRecord | ImageKey) => boolean;
  all(): RelayedTombstone[];
}

export function createTombstones(
  { clock, logger, trust }: Pick<ClusterImagesDeps, 'logger' | 'trust'> & { readonly clock: Pick<Clock, 'wallMs'> },
  local: Pick<ImageHandlers, 'onTombstoned' | 'isPurged'> & { recordsOf(locator: string): readonly ImageRecord[] },
): Tombstones {
  const table = new Map<string, Tombstone & { readonly locator: ImageLocator }>();
  const isValid = ({ deletedAtMs }: Tombstone): boolean => clock.wallMs() < deletedAtMs + TOMBSTONE_MS;
  const covers: Tombstones['covers'] = (image) => {
    if ('publisher' in image && local.isPurged?.(image)) return true;
    const key = imageKeyOf(image);
    const tombstone = key && table.get(imageLocator(key));
    if (tombstone?.isPublicOnly && 'publisher' in image && !isPublic(image)) return false;
    // A newer record overrides the tombstone, because an image can reappear, for example when it is reactivated. For a
    // private image, that record must be signed by a seeder.
    const isSigned = 'publisher' in image && (isPublic(image) || isTrusted(trust, image));
    const sinceMs = isSigned ? image.publishedAtMs : 0;
    return tombstone !== undefined && isValid(tombstone) && tombstone.deletedAtMs >= sinceMs;
  };

  /** The table is in order of arrival, which is nearly the order of expiry. */
  const dropExpired = (): void => {
    for (const [locator, tombstone] of table) {
      if (isValid(tombstone)) return;
      table.delete(locator);
    }
  };

  const apply = (records: readonly ImageRecord[]): void => {
    for (const same of Map.groupBy(records.filter(covers), (record) => topicsOf(record)[0]).values()) {
      const key = imageKeyOf(same[0] as ImageRecord);
      if (!key) continue;
      const publishers = same.map(({ publisher }) => publisher);
      const tombstone = same.some((record) => local.isPurged?.(record)) ? undefined : table.get(imageLocator(key));
      const { isPurge = true, isPublicOnly = false } = tombstone ?? {};
      local.onTombstoned(key.ref, key, publishers, { isPurge, isPublicOnly });
    }
  };

  return {
    covers,
    apply,
    receive(key, signed) {
      const tombstone = openTombstone(signed, key);
      if (!tombstone || !isValid(tombstone) || !isTrusted(trust, { authority: tombstone.author })) return;
      const locator = imageLocator(key);
      if ((table.get(locator)?.deletedAtMs ?? -1) >= tombstone.deletedAtMs) return;
      const live = local.recordsOf(locator).filter((record) => !covers(record));
      dropExpired();
      setRecent(table, locator, { ...tombstone, locator }, MAX_TOMBSTONES);
      if (live.some(covers)) logger.info('image was withdrawn from the cluster', { image: key.ref });
      apply(local.recordsOf(locator)); // also retries records that an earlier tombstone failed to delete
    },
    all: () => [...table.values()].filter(isValid),
  };
}
