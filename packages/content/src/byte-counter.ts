/** Counts the bytes of one download by source. Every figure about a download comes from here. */
import type { BytesBySource, SourceKind } from './ports/swarm.ts';

/** What has crossed a link for a download: plain bytes. A chunk that several downloads need counts for one of them. */
export interface DownloadProgress extends Omit<BytesBySource, 'local'> {
  /** Bytes that have yet to arrive. Undefined: not known yet. */
  readonly missingBytes: number | undefined;
}

/** An `ImageFile`, or another reader of an image. */
export interface ProgressSource {
  progress(): DownloadProgress;
}

/** `local` is the part of the download that needs no link. Together with `missingBytes` they give its size. */
export interface DownloadBytes {
  readonly bytesBySource: BytesBySource;
  readonly missingBytes: number;
}

/**
 * `passed`: Glance sent the image directly. `failed-early`: before the first byte, so Nova may try again. `cancelled`:
 * the caller no longer wants the image.
 */
export type DownloadResult = 'ok' | 'passed' | 'failed' | 'failed-early' | 'cancelled';

export interface DownloadEnd {
  readonly result: DownloadResult;
  /** Code of the error, or of the trouble that a successful download had. */
  readonly reason?: string | undefined;
  /** Message of the error. */
  readonly message?: string | undefined;
  /** Default: the time since the download began. */
  readonly durationMs?: number | undefined;
  /** Time in which the client did not read. */
  readonly readerMs?: number | undefined;
  /** Of a prepared disk: whether its data was cloned. */
  readonly isCloned?: boolean | undefined;
  /** Header of a caller that traces its request (W3C Trace Context). */
  readonly traceparent?: string | undefined;
}

export interface ByteCounter {
  /** Adds what the source receives, also what it has received before. Returns the source. */
  readonly follow: <Source extends ProgressSource>(source: Source) => Source;
  /** Sets the number of bytes that the caller wants. */
  readonly setSize: (totalBytes: number) => void;
  readonly bytes: () => DownloadBytes;
  /** Fixes the figures. An incomplete download has saved nothing, so it has no local bytes. */
  readonly finish: (isComplete: boolean) => void;
}

export const NO_BYTES: BytesBySource = { local: 0, peer: 0, seeder: 0, origin: 0 };

export function createByteCounter(initialBytes = 0): ByteCounter {
  const sources = new Set<ProgressSource>();
  let totalBytes = initialBytes;
  let final: DownloadBytes | undefined;
  const count = (): DownloadBytes => {
    const all = Array.from(sources, (source) => source.progress());
    const received = sumSources(all.map((progress) => ({ ...progress, local: 0 })));
    const restBytes = Math.max(0, totalBytes - totalOf(received));
    // The sources of one download read the same image, so they lack the same chunks.
    const known = all.flatMap(({ missingBytes }) => missingBytes ?? []);
    const missingBytes = known.length === 0 ? restBytes : Math.min(restBytes, Math.max(...known));
    return { bytesBySource: { ...received, local: restBytes - missingBytes }, missingBytes };
  };
  return {
    follow(source) {
      sources.add(source);
      return source;
    },
    setSize(bytes) {
      totalBytes = bytes;
    },
    bytes: () => final ?? count(),
    finish(isComplete) {
      const { bytesBySource, missingBytes } = count();
      const local = isComplete ? bytesBySource.local + missingBytes : 0;
      final ??= { bytesBySource: { ...bytesBySource, local }, missingBytes: 0 };
    },
  };
}

export function isSuccess({ result }: Pick<DownloadEnd, 'result'>): boolean {
  return result === 'ok' || result === 'passed';
}

export function sumSources(all: readonly BytesBySource[]): BytesBySource {
  const sum = (source: SourceKind): number => all.reduce((total, bytes) => total + bytes[source], 0);
  return { local: sum('local'), peer: sum('peer'), seeder: sum('seeder'), origin: sum('origin') };
}

export function totalOf(bytes: BytesBySource): number {
  return bytes.local + receivedOf(bytes);
}

/** The bytes that have crossed a link. */
export function receivedOf({ peer, seeder, origin }: Omit<BytesBySource, 'local'>): number {
  return peer + seeder + origin;
}
