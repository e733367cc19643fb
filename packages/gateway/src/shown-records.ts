/**
 * The records that Glance has sent to Nova through this gateway. Nova reads the record right before and after an upload,
 * and before it deletes a snapshot. A request of the gateway would wait in Glance's queue once more, and its tokens may
 * have expired by then.
 *
 * Law: an exchange gets only a record that Glance has sent for the same image, request id and user's token.
 */
import { createHash } from 'node:crypto';
import { setRecent, type Clock } from '@quarry/runtime';
import { downloadKey, type Exchange, type RecordWatcher, type ShownRecords } from './exchange.ts';
import type { GlanceMetadata } from './glance/image-metadata.ts';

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
