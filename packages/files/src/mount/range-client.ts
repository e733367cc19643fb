/** The FUSE server's client for reading ranges of lazy files from the daemon. */
import type { Agent } from 'node:http';
import process from 'node:process';
import { setRecent } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { LazyRange } from '../protocol/lazy-protocol.ts';

/** An `import` of node:http would also load Node's built-in undici and http2, which use 3 MB of memory. */
const http = process.getBuiltinModule('node:http');

/** The chunk size of a raw image. The daemon needs the entire chunk to serve any part of it. */
const BLOCK_BYTES = 65_536;
const MAX_CACHED_BLOCKS = 128;
/** Maximum connections per file. The limit is not shared, so that reads blocked on one file do not delay the others. */
const MAX_CONNECTIONS = 64;
/**
 * Idle connections are closed quickly, because the daemon's connection limit is shared by all files and a guest keeps
 * its file open for months.
 */
const IDLE_MS = 500;

export interface RangeClient {
  /** Reads exactly the bytes of the range, without retrying. `fileBytes` is the size of the file. */
  read(range: LazyRange, fileBytes: number, options: Abortable): Promise<Uint8Array>;
  /** Closes the connections used for a file. */
  forget(name: string): void;
}

/** Caches the most recent blocks, because QEMU bypasses the page cache and guests read a block in small parts. */
export function createRangeClient(socketPath: string): RangeClient {
  const agents = new Map<string, Agent>();
  const blocks = new Map<string, Buffer>();
  const query = (range: LazyRange, { signal }: Abortable): Promise<Buffer> => {
    const agent =
      agents.get(range.name) ?? new http.Agent({ keepAlive: true, maxSockets: MAX_CONNECTIONS, timeout: IDLE_MS });
    agents.set(range.name, agent);
    const headers = { range: `bytes=${range.offset}-${range.offset + range.length - 1}` };
    return new Promise((resolve, reject) => {
      const request = http.get({ socketPath, agent, signal, path: `/${range.name}`, headers }, (response) => {
        const parts: Buffer[] = [];
        let bytes = 0;
        response.on('error', reject).on('data', (part: Buffer) => {
          bytes += part.length;
          if (bytes <= Math.max(range.length, 1024)) parts.push(part);
        });
        response.on('end', () => {
          const body = Buffer.concat(parts);
          if (response.statusCode !== 206) reject(new Error(`the daemon responded: ${body.toString('utf8', 0, 300)}`));
          else if (bytes !== range.length) reject(new Error(`the daemon sent ${bytes} of ${range.length} bytes`));
          else resolve(body);
        });
      });
      request.on('error', reject);
    });
  };
  return {
    async read(range, fileBytes, options) {
      const skip = range.offset % BLOCK_BYTES;
      if (skip + range.length > BLOCK_BYTES) return await query(range, options);
      const offset = range.offset - skip;
      const key = `${range.name}/${offset}`;
      const length = Math.min(BLOCK_BYTES, fileBytes - offset);
      const block = blocks.get(key) ?? (await query({ name: range.name, offset, length }, options));
      setRecent(blocks, key, block, MAX_CACHED_BLOCKS);
      return block.subarray(skip, skip + range.length);
    },
    forget(name) {
      agents.get(name)?.destroy();
      agents.delete(name);
    },
  };
}
