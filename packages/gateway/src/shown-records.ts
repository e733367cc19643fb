/**
 * The records that Glance has sent to Nova through this gateway. Nova reads the record right before and after an upload,
 * and before it deletes a snapshot. A request of the gateway would wait in Glance's queue once more, and its tokens may
 * have expired by then.
 *
 * Law: an exchange gets only a record that Glance has sent for the same image, request id and user's token.
 */
import { createHash } from 'node:crypto';
import type { ImageRef } from '@quarry/content';
import { setRecent, type Clock } from '@quarry/runtime';
import { downloadKey, type Exchange } from './exchange.ts';
import type { GlanceMetadata } from './glance/image-metadata.ts';
import type { RawHeaders } from './headers.ts';

export interface ShownRecords {
  /** Replaces the record of this caller. Undefined: Glance's answer was no usable record. */
  note(show: Exchange, record: GlanceMetadata | undefined): void;
  /** Reports that Glance has deleted an image. */
  noteDeletion(image: ImageRef): void;
  /** Returns the caller's last record and forgets it. Undefined if it is older than `maxAgeMs`. */
  take(exchange: Exchange, maxAgeMs: number): GlanceMetadata | undefined;
  /** Reports the later records of this caller, and the deletion of the image, until the result is disposed. */
  watch(exchange: Exchange, watcher: RecordWatcher): Disposable;
}

export interface RecordWatcher {
  /** `rawHeaders` are those of the caller's request, with its current tokens. */
  onShown(record: GlanceMetadata | undefined, rawHeaders: RawHeaders): void;
  onDeleted(): void;
}

/** Maximum number of records. The oldest one is dropped first. */
const MAX_RECORDS = 4096;

export function createShownRecords(clock: Pick<Clock, 'now'>): ShownRecords {
  const records = new Map<string, { readonly record: GlanceMetadata | undefined; readonly atMs: number }>();
  const watchers = new Map<Exchange, RecordWatcher & { readonly key: string | undefined }>();
  return {
    note(show, record) {
      const key = keyOf(show);
      if (key === undefined) return;
      setRecent(records, key, { record, atMs: clock.now() }, MAX_RECORDS);
      for (const watcher of watchers.values())
        if (watcher.key === key) watcher.onShown(record, show.request.rawHeaders);
    },
    noteDeletion(image) {
      for (const [{ route }, watcher] of watchers) if (route.image === image) watcher.onDeleted();
    },
    take(exchange, maxAgeMs) {
      const key = keyOf(exchange) ?? '';
      const shown = records.get(key);
      records.delete(key);
      return shown && clock.now() - shown.atMs <= maxAgeMs ? shown.record : undefined;
    },
    watch(exchange, watcher) {
      watchers.set(exchange, { ...watcher, key: keyOf(exchange) });
      return { [Symbol.dispose]: () => void watchers.delete(exchange) };
    },
  };
}

/** The service token is no part of the key, because Nova renews it during an action. */
function keyOf(exchange: Exchange): string | undefined {
  const key = downloadKey(exchange);
  const token = exchange.caller.headers['x-auth-token'] ?? '';
  return key && createHash('sha256').update(`${key}\n${token}`).digest('base64');
}
