import { addRun, createChunkSet } from '@quarry/content';
import type { PackWant } from '@quarry/content';
import { pack } from './fetch-cluster.ts';

export function chunksFrom(first: number, count: number): PackWant[] {
  const chunks = createChunkSet(pack.descriptor.chunkCount);
  addRun(chunks, first, count);
  return [{ pack: pack.descriptor.id, chunks }];
}

/** `state` is `running`, `done`, or the error. */
export function watch(fetch: Promise<unknown>): { state: string } {
  const seen = { state: 'running' };
  fetch.then(
    () => (seen.state = 'done'),
    (error: unknown) => (seen.state = String(error)),
  );
  return seen;
}
