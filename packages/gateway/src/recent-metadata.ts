/**
 * Remembers the image metadata that Glance recently returned to Nova through this gateway. Nova fetches the metadata
 * immediately before and after a download or an upload. Reusing it avoids an extra request, which would count toward
 * the project's rate limit, would wait in Glance's queue again, and whose tokens could have expired by then.
 *
 * Invariant: a request only ever receives metadata that Glance returned for the same image, request ID and user token.
 */
import { createHash } from 'node:crypto';
import { setRecent, type Clock } from '@quarry/runtime';
import { downloadKey, type Exchange, type MetadataWatcher, type RecentMetadata } from './exchange.ts';
import type { GlanceMetadata } from './glance/image-metadata.ts';

/** Maximum number of metadata entries. The oldest entry is evicted first. */
const MAX_ENTRIES = 4096;
/** Users can choose the request ID, so a much later request with the same ID may belong to another action. */
const MAX_UPLOAD_AGE_MS = 300_000;

export function createRecentMetadata(clock: Pick<Clock, 'now'>): RecentMetadata {
  const entries = new Map<string, { readonly metadata: GlanceMetadata | undefined; readonly atMs: number }>();
  const uploadTimes = new Map<string, number>();
  const watchers = new Map<Exchange, MetadataWatcher & { readonly key: string | undefined }>();
  return {
    async note(show, metadata) {
      const key = keyOf(show);
      if (key === undefined) return;
      setRecent(entries, key, { metadata, atMs: clock.now() }, MAX_ENTRIES);
      for (const watcher of watchers.values())
        if (watcher.key === key) await watcher.onMetadata(metadata, show.request.rawHeaders);
    },
    noteUpload(upload) {
      const key = keyOf(upload);
      if (key !== undefined) setRecent(uploadTimes, key, clock.now(), MAX_ENTRIES);
    },
    takeUpload(show) {
      const key = keyOf(show) ?? '';
      const atMs = uploadTimes.get(key) ?? -Infinity;
      uploadTimes.delete(key);
      return clock.now() - atMs <= MAX_UPLOAD_AGE_MS;
    },
    noteDeletion(image) {
      for (const [{ route }, watcher] of watchers) if (route.image === image) watcher.onDeleted();
    },
    take(exchange, maxAgeMs) {
      const key = keyOf(exchange) ?? '';
      const shown = entries.get(key);
      entries.delete(key);
      return shown && clock.now() - shown.atMs <= maxAgeMs ? shown.metadata : undefined;
    },
    watch(exchange, watcher) {
      watchers.set(exchange, { ...watcher, key: keyOf(exchange) });
      return { [Symbol.dispose]: () => void watchers.delete(exchange) };
    },
  };
}

/** The key excludes the service token, because Nova renews that token during an action. */
function keyOf(exchange: Exchange): string | undefined {
  const key = downloadKey(exchange);
  const token = exchange.caller.headers['x-auth-token'] ?? '';
  return key && createHash('sha256').update(`${key}\n${token}`).digest('base64');
}
