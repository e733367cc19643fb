import { createHash } from 'node:crypto';
import { CodedError } from '@quarry/runtime';
import type { ImageRef } from '../../src/ids.ts';
import type { Origin, OriginImage } from '../../src/ports/origin.ts';

export interface MemoryOrigin extends Origin {
  /** Adds or replaces an image. Copies the bytes. */
  put(ref: ImageRef, bytes: Uint8Array): void;
  remove(ref: ImageRef): void;
}

export interface MemoryOriginOptions {
  /** Whether `open` can start at an offset without reading the preceding bytes. Default: true. */
  readonly hasRanges?: boolean;
  /** Whether images have a SHA-512 hash, like Glance's. Default: true. */
  readonly hasHashes?: boolean;
  /** Size of each yielded buffer, at most 8 MiB. Default: 64 KiB. */
  readonly bufferBytes?: number;
}

interface Entry {
  readonly bytes: Uint8Array;
  readonly image: OriginImage;
}

export function createMemoryOrigin(options: MemoryOriginOptions = {}): MemoryOrigin {
  const { hasRanges = true, hasHashes = true, bufferBytes = 64 * 1024 } = options;
  const entries = new Map<ImageRef, Entry>();
  let isClosed = false;
  const enter = (signal: AbortSignal | undefined): void => {
    signal?.throwIfAborted();
    if (isClosed) throw new MemoryOriginError('ORIGIN_CLOSED', 'this origin is closed');
  };
  const get = (ref: ImageRef): Entry => {
    const entry = entries.get(ref);
    if (!entry) throw new MemoryOriginError('ORIGIN_NOT_FOUND', `image ${ref} was not found`, { details: { ref } });
    return entry;
  };
  return {
    kind: 'memory',
    put(ref, bytes) {
      const value = createHash('sha512').update(bytes).digest('hex');
      const hash = hasHashes ? { algorithm: 'sha512' as const, value } : undefined;
      const image = { ref, name: ref, imageBytes: bytes.length, hash, format: undefined, version: value };
      entries.set(ref, { bytes: Uint8Array.from(bytes), image });
    },
    remove: (ref) => void entries.delete(ref),
    async describe(ref, { signal } = {}) {
      enter(signal);
      return get(ref).image;
    },
    async *list({ signal } = {}) {
      enter(signal);
      for (const { image } of entries.values()) {
        enter(signal);
        yield image;
      }
    },
    open(image, { offset = 0, length = image.imageBytes - offset, signal } = {}) {
      if (!(Number.isInteger(offset) && Number.isInteger(length) && offset >= 0 && length >= 0))
        throw new TypeError(`invalid range: ${length} bytes at offset ${offset}`);
      if (offset + length > image.imageBytes)
        throw new TypeError(`${length} bytes at offset ${offset} exceed the image size of ${image.imageBytes} bytes`);
      return (async function* read() {
        enter(signal);
        for (let at = offset; at < offset + length; at += bufferBytes) {
          enter(signal);
          const { bytes, image: now } = get(image.ref);
          if (now.version !== image.version)
            throw new MemoryOriginError('ORIGIN_CHANGED', `image ${image.ref} was replaced after it was described`, {
              details: { ref: image.ref },
            });
          yield bytes.slice(at, Math.min(at + bufferBytes, offset + length));
        }
      })();
    },
    canRange: () => hasRanges,
    async close() {
      isClosed = true;
    },
  };
}

export type MemoryOriginErrorCode =
  /** No image has this name. */
  | 'ORIGIN_NOT_FOUND'
  /** The image was replaced after `describe` returned it. Call `describe` again. */
  | 'ORIGIN_CHANGED'
  /** The origin was closed. */
  | 'ORIGIN_CLOSED';

export class MemoryOriginError extends CodedError<MemoryOriginErrorCode> {}
