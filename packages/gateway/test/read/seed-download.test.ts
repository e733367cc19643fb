import { createHash } from 'node:crypto';
import { imageRef, publicDomain } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { expect, test } from 'vitest';
import type { HandlerDeps } from '../../src/exchange.ts';
import { gatewayDefaults } from '../../src/options.ts';
import type { GlanceImage } from '../../src/ports.ts';
import { seedDownload } from '../../src/read/seed-download.ts';

/** The size of a buffer after the client and the store have got it. */
async function sizeAfterwards(isFromGlance: boolean): Promise<number> {
  const buffer = new Uint8Array(1000).fill(7);
  const hash = { algorithm: 'sha256' as const, value: createHash('sha256').update(buffer).digest('hex') };
  const ref = imageRef('an-image');
  const image: GlanceImage = {
    ref,
    name: ref,
    tags: [],
    domain: publicDomain,
    baseImage: undefined,
    instance: undefined,
    diskFormat: 'raw',
    isSigned: false,
    imageBytes: buffer.length,
    hash,
  };
  const deps = {
    images: {
      async take(_image: unknown, bytes: AsyncIterable<Uint8Array>, options: { onDone(part: Uint8Array): void }) {
        for await (const part of bytes) options.onDone(part);
      },
    },
    logger: silentLogger,
    numbers: { ...gatewayDefaults, cutMs: 1, answerMs: 1, switchMs: 1, openMs: 1 },
  } as unknown as HandlerDeps;
  const options = { signal: new AbortController().signal, isAwaited: () => false, isFromGlance: () => isFromGlance };
  const source = async function* (): AsyncGenerator<Uint8Array> {
    yield buffer;
  };
  const seeded = seedDownload(deps, image, source(), options);
  for await (const part of seeded.bytes) seeded.done(part);
  await seeded.ended;
  return buffer.length;
}

test('frees buffers that came from Glance, and none of another source, which may use them again', async () => {
  expect(await sizeAfterwards(true)).toBe(0);
  expect(await sizeAfterwards(false)).toBe(1000);
});
