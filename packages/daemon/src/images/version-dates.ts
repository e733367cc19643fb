/**
 * The `Last-Modified` of public images. It cannot follow from the content as the ETag does, because Ironic compares it
 * with the age of its own copy. So it is the earliest time at which a seeder has signed this content. A seeder that
 * signs the same content later, or that leaves, does not change it on a running host.
 */
import type { ImageRecord, ImageRef } from '@quarry/content';
import { setRecent } from '@quarry/runtime';

interface Listed {
  readonly record: Pick<ImageRecord, 'ref' | 'publishedAtMs'>;
  readonly version: string;
}

interface VersionDate {
  readonly version: string;
  readonly modifiedAtMs: number;
  /** One second after the date of the previous version, so that a date never stands for two versions. */
  readonly notBeforeMs: number;
}

/** Maximum number of remembered dates. Other images have the date of their record. */
const MAX_REMEMBERED = 65_536;
const SECOND_MS = 1000;

/** Returns a function that gets the entries of all seeders, and adds to each the date of its image (Unix ms). */
export function createVersionDates(): <T extends Listed>(entries: readonly T[]) => (T & { modifiedAtMs: number })[] {
  const dates = new Map<ImageRef, VersionDate>();
  return (entries) =>
    [...Map.groupBy(entries, ({ record }) => record.ref)].flatMap(([ref, listed]) => {
      const date = nextDate(dates.get(ref), listed);
      setRecent(dates, ref, date, MAX_REMEMBERED);
      return listed.map((entry) => ({ ...entry, modifiedAtMs: date.modifiedAtMs }));
    });
}

/** `listed`: the entries of one image, at least one. The latest record decides the version. */
function nextDate(known: VersionDate | undefined, listed: readonly Listed[]): VersionDate {
  const { version } = listed.reduce((a, b) => (a.record.publishedAtMs > b.record.publishedAtMs ? a : b));
  const signedAtMs = Math.min(...listed.flatMap((one) => (one.version === version ? one.record.publishedAtMs : [])));
  if (known?.version === version)
    return { ...known, modifiedAtMs: Math.max(known.notBeforeMs, Math.min(known.modifiedAtMs, signedAtMs)) };
  const notBeforeMs = known ? known.modifiedAtMs + SECOND_MS : 0;
  return { version, modifiedAtMs: Math.max(notBeforeMs, signedAtMs), notBeforeMs };
}
