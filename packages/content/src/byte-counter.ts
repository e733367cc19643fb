/** Counts the bytes of a download by source. All download statistics are derived from this counter. */
import type { BytesBySource, SourceKind } from './ports/swarm.ts';

/**
 * Uncompressed bytes that a download has received over the network. A chunk needed by several downloads is counted for
 * only one of them.
 */
export interface DownloadProgress extends Omit<BytesBySource, 'local'> {
  /** Bytes that have not arrived yet, or undefined if that is not known yet. */
  readonly missingBytes: number | undefined;
}

/** A reader of an image that reports its download progress, such as an `ImageFile`. */
export interface ProgressSource {
  progress(): DownloadProgress;
}

/**
 * `bytesBySource.local` is the part of the download that needs no network transfer. The bytes from all sources plus
 * `missingBytes` add up to the download's size.
 */
export interface DownloadBytes {
  readonly bytesBySource: BytesBySource;
  readonly missingBytes: number;
  /** How many more bytes were received than the download's size. Set only for a finished download that has any. */
  readonly excessBytes?: number;
}

/**
 * How a download ended. Besides `ok` and `failed`:
 * - `passed`: the image came directly from Glance (passthrough).
 * - `failed-early`: the download failed before its first byte, so Nova can retry.
 * - `cancelled`: the caller no longer needs the image.
 */
export type DownloadResult = 'ok' | 'passed' | 'failed' | 'failed-early' | 'cancelled';

export interface DownloadEnd {
  readonly result: DownloadResult;
  /** The error code. A successful download can also have one, if it recovered from a problem. */
  readonly reason?: string | undefined;
  /** The error message. */
  readonly message?: string | undefined;
  /** Default: the time elapsed since the download started. */
  readonly durationMs?: number | undefined;
  /** Time spent waiting for the client to read. */
  readonly readerMs?: number | undefined;
  /** For a prepared disk, whether its data was cloned. */
  readonly isCloned?: boolean | undefined;
  /** The W3C Trace Context header, if the caller traces its request. */
  readonly traceparent?: string | undefined;
}

export interface ByteCounter {
  /** Includes the source's bytes in the count, including those it has already received. Returns the source. */
  readonly follow: <Source extends ProgressSource>(source: Source) => Source;
  /** Sets the total number of bytes that the caller requested. */
  readonly setSize: (totalBytes: number) => void;
  readonly bytes: () => DownloadBytes;
  /** Freezes the counts. An incomplete download reports no local bytes, because it did not avoid any transfer. */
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
    // Take the maximum rather than the sum, because all sources of a download read the same image and lack the same
    // chunks.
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
      const excessBytes = totalBytes > 0 ? receivedOf(bytesBySource) - totalBytes : 0;
      final ??= {
        bytesBySource: { ...bytesBySource, local },
        missingBytes: 0,
        ...(excessBytes > 0 && { excessBytes }),
      };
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

/** Returns the bytes received over the network. */
export function receivedOf({ peer, seeder, origin }: Omit<BytesBySource, 'local'>): number {
  return peer + seeder + origin;
}
