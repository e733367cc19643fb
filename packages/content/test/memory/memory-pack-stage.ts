import { chunkOffset, packBytes, pieceChunks } from '../../src/pack-descriptor.ts';
import type { PackDescriptor } from '../../src/pack-descriptor.ts';
import type { PackStage } from '../../src/ports/pack-cache.ts';
import { MemoryCacheError } from './memory-cache-error.ts';

export interface MemoryPackStageDeps {
  /** Throws if the cache is closed or the signal is aborted. */
  readonly enter: (signal?: AbortSignal) => void;
  /** Stores the pieces of the finished pack. */
  readonly keep: (descriptor: PackDescriptor, pieces: readonly Uint8Array[]) => void;
}

export function createMemoryPackStage(deps: MemoryPackStageDeps): PackStage {
  const buffers: Uint8Array[] = [];
  let stagedBytes = 0;
  let isDone = false;
  let failure: unknown;

  const clear = (): void => {
    buffers.length = 0;
  };
  /** Runs one operation on the stage. A failure drops the staged data, so all later operations fail too. */
  const attempt = (signal: AbortSignal | undefined, work: () => void): void => {
    if (failure !== undefined) throw failure;
    if (isDone) throw new TypeError('this stage was already finished or discarded: start a new one');
    try {
      deps.enter(signal);
      work();
    } catch (error) {
      failure = error;
      clear();
      throw error;
    }
  };
  const append = (buffer: Uint8Array): void => {
    buffers.push(buffer);
    stagedBytes += buffer.length;
  };

  return {
    async append(appended, { signal } = {}) {
      attempt(signal, () => {
        for (const buffer of appended) append(new Uint8Array(buffer)); // `slice` of a Buffer would return a view
      });
    },
    async finish(descriptor, { signal } = {}) {
      attempt(signal, () => {
        const expectedBytes = packBytes(descriptor);
        if (stagedBytes !== expectedBytes) {
          throw new MemoryCacheError(
            'CACHE_STAGE_MISMATCH',
            `pack ${descriptor.id} has ${expectedBytes} bytes, but ${stagedBytes} bytes were staged`,
            { details: { pack: descriptor.id, expectedBytes, stagedBytes } },
          );
        }
        deps.keep(descriptor, stagedPieces(descriptor, Buffer.concat(buffers)));
        clear();
        isDone = true;
      });
    },
    async discard() {
      isDone = true;
      clear();
    },
  };
}

function stagedPieces(descriptor: PackDescriptor, plain: Uint8Array): Uint8Array[] {
  return Array.from({ length: descriptor.pieceCount }, (_, piece) => {
    const { first, count } = pieceChunks(descriptor, piece);
    return plain.subarray(chunkOffset(descriptor, first), chunkOffset(descriptor, first + count));
  });
}
