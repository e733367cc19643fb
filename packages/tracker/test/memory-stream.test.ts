import { setImmediate as nextTurn } from 'node:timers/promises';
import { fullChunkSet } from '@quarry/content';
import type { SegmentRequest, SegmentResult, Transfer } from '@quarry/content';
import { createVirtualClock } from '@quarry/runtime';
import { expect, test } from 'vitest';
import { samplePack } from '../../content/test/conformance/sample-pack.ts';
import { createMemoryStreams } from '../src/segments/memory-stream.ts';

test("passes on an in-memory stream's buffer without copying, and reuses it once all pieces are released", async () => {
  const { descriptor } = samplePack({ seed: 1, chunkCount: 20 });
  const request = { descriptor, segment: 0, chunks: fullChunkSet(descriptor.chunkCount) } as SegmentRequest;
  const targets: unknown[] = [];
  const receive: Transfer['receive'] = ({ into }) => {
    targets.push(into?.buffer);
    return { receivedBytes: () => 0, done: Promise.resolve({ outcome: 'complete' } as SegmentResult) };
  };
  const receiveInMemory = createMemoryStreams({ receive }, createVirtualClock());
  const { signal } = new AbortController();
  const uses: PromiseWithResolvers<void>[] = [];
  /** Runs a new stream and resolves to its buffer. Its pieces remain in use. */
  const runStream = async (): Promise<unknown> => {
    await nextTurn();
    const onPiece = ({ bytes }: { readonly bytes: Uint8Array }): Promise<void> => {
      expect(bytes.buffer).toBe(targets.at(-1));
      const use = Promise.withResolvers<void>();
      uses.push(use);
      return use.promise;
    };
    await receiveInMemory(request, { signal, onPiece }).done;
    return targets.at(-1);
  };
  const first = await runStream();
  expect(uses).toHaveLength(descriptor.pieceCount);
  for (const use of uses.slice(1)) use.resolve();
  expect((await runStream()) === first).toBe(false);
  uses[0]?.resolve();
  expect((await runStream()) === first).toBe(true);
});
