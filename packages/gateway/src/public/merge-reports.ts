import { NO_BYTES, sumSources, type ByteCounter, type DownloadBytes, type DownloadEnd } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { downloadEndOf } from '../download-end.ts';
import type { GatewayObserver, ServedDownload } from '../ports.ts';

/** A download has ended after this time without a further request. */
const QUIET_MS = 1000;
/** Requests that continue for longer are reported in parts. */
const MAX_SPAN_MS = 60_000;
/** Maximum number of downloads that wait for further requests. */
const MAX_OPEN = 1024;

/** The requests of one client for one image. */
interface Merged {
  readonly key: string;
  readonly image: string;
  readonly running: Set<ByteCounter>;
  /** Undefined between a report and the next request. */
  part?: Part | undefined;
  cancel?: () => void;
}

/** The requests that are reported as one download. */
interface Part {
  /** The sum of those that have ended. */
  entry?: ServedDownload | undefined;
  traceparent?: string | undefined;
  beganMs: number;
  isReported: boolean;
  endRecord?: ((end: DownloadEnd) => void) | undefined;
}

type EndRequest = (entry: ServedDownload, traceparent: string | undefined) => void;

/**
 * Reports the requests of one client for one image as one download. qemu-img sends thousands, which would displace all
 * other downloads from the log and from `quarry explain`. `begin` returns the function that ends a request.
 */
export function mergeReports({ clock, observer }: { readonly clock: Clock; readonly observer: GatewayObserver }): {
  begin(address: string, image: string, counter: ByteCounter): EndRequest;
  flush(): void;
} {
  const open = new Map<string, Merged>();
  const currentPart = (merged: Merged): Part => {
    if (merged.part) return merged.part;
    const part: Part = { beganMs: 0, isReported: false };
    merged.part = part;
    part.endRecord = observer.began?.(merged.image, () => bytesOf(part, part.isReported ? [] : [...merged.running]));
    return part;
  };
  const report = (merged: Merged): void => {
    const { part } = merged;
    merged.cancel?.();
    if (!part?.entry) return;
    part.isReported = true;
    merged.part = undefined;
    observer.served(part.entry);
    part.endRecord?.(downloadEndOf(part.entry, part.traceparent));
    if (merged.running.size === 0) open.delete(merged.key);
    else currentPart(merged);
  };
  return {
    begin(address, image, counter) {
      const key = `${address} ${image}`;
      const merged = open.get(key) ?? { key, image, running: new Set() };
      open.set(key, merged);
      merged.cancel?.();
      merged.running.add(counter);
      currentPart(merged);
      return (next, traceparent) => {
        const part = currentPart(merged);
        if (!part.entry) part.beganMs = clock.now() - next.durationMs;
        const durationMs = Math.max(next.durationMs, clock.now() - part.beganMs);
        part.entry = part.entry ? sumOf(part.entry, next, durationMs) : next;
        part.traceparent = traceparent;
        merged.running.delete(counter);
        const isWhole = next.status === 200 && next.served !== 'cut';
        if (isWhole || durationMs >= MAX_SPAN_MS || open.size > MAX_OPEN) report(merged);
        else if (merged.running.size === 0) merged.cancel = clock.after(QUIET_MS, () => report(merged));
      };
    },
    flush: () => open.forEach(report),
  };
}

function bytesOf({ entry }: Part, running: readonly ByteCounter[]): DownloadBytes {
  const counts = running.map((counter) => counter.bytes());
  return {
    bytesBySource: sumSources([entry?.bytesBySource ?? NO_BYTES, ...counts.map((one) => one.bytesBySource)]),
    missingBytes: counts.reduce((sum, { missingBytes }) => sum + missingBytes, 0),
  };
}

/** The last request decides the result, because a client may continue after a failure. */
function sumOf(first: ServedDownload, next: ServedDownload, durationMs: number): ServedDownload {
  return {
    ...next,
    bytesBySource: sumSources([first.bytesBySource, next.bytesBySource]),
    durationMs,
    sentBytes: first.sentBytes + next.sentBytes,
    firstByteMs: first.firstByteMs ?? next.firstByteMs,
    readerMs: Math.min(durationMs, (first.readerMs ?? 0) + (next.readerMs ?? 0)),
  };
}
