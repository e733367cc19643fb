import { publicScope } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { createCompute, ingestImage } from '@quarry/image';
import { noise } from '../../image/test/support/any-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { MIB, image, opened, seederOf, targetOf } from './support/open-images.ts';
import { anyRef, createTestNode } from '../../image/test/support/test-node.ts';

describe('download buffers', () => {
  test('reuses recycled download buffers for the next reader', async () => {
    const compute = createCompute({ maxThreads: 0 });
    const seeder = await seederOf(image);
    const node = { ...connect(seeder, [seeder], []), compute };
    const read = async (): Promise<Set<ArrayBufferLike>> => {
      const stream = await opened(node, targetOf(image));
      const buffers = new Set<ArrayBufferLike>();
      let at = 0;
      for await (const bytes of stream.bytes) {
        expect(Buffer.compare(bytes, image.subarray(at, at + bytes.length))).toBe(0);
        at += bytes.length;
        if (bytes.buffer instanceof SharedArrayBuffer) buffers.add(bytes.buffer);
        stream.recycle(bytes);
        stream.recycle(bytes);
      }
      expect(at).toBe(image.length);
      return buffers;
    };
    const first = await read();
    expect(first.size).toBeGreaterThan(0);
    expect([...(await read())].filter((buffer) => !first.has(buffer))).toEqual([]);
  });

  test("leaves a reader's buffers intact while an ingest also reads them", async () => {
    const image = noise(20 * MIB, 9);
    const seeder = await seederOf(image);
    const node = { ...connect(seeder, [seeder], []), compute: createCompute({ maxThreads: 0 }) };
    const stream = await opened(node, targetOf(image));
    const given: { readonly bytes: Uint8Array; readonly at: number }[] = [];
    async function* source(): AsyncGenerator<Uint8Array> {
      let at = 0;
      for await (const bytes of stream.bytes) {
        const from = at;
        at += bytes.length;
        if (from > 0) {
          yield bytes;
          given.push({ bytes, at: from });
        } else {
          yield Buffer.from(bytes);
          stream.recycle(bytes); // subsequent buffers come from the reusable pool
        }
      }
    }
    await ingestImage(
      { ...createTestNode(), compute: node.compute },
      { ref: anyRef, dedupScope: publicScope, imageBytes: image.length, bytes: source() },
    );
    for (const { bytes, at } of given) expect(Buffer.compare(bytes, image.subarray(at, at + bytes.length))).toBe(0);
  });
});
