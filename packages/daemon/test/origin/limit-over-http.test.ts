// The limit on an origin whose server does not tell versions apart, so that more is read than the caller gets.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { imageRef } from '@quarry/content';
import type { ImageReads } from '@quarry/content';
import { limitedOrigin } from '@quarry/download';
import { createHttpOrigin } from '@quarry/origin';
import { createVirtualClock } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';

const ref = imageRef('noble.img');
const bytes = Buffer.alloc(300_000, 7);

async function originWith(headers: Record<string, string>, openOriginRead: ImageReads['openOriginRead']) {
  const server = createServer((_, response) => {
    response.writeHead(200, { ...headers, 'content-length': bytes.length }).end(bytes);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const origin = createHttpOrigin({ clock: createVirtualClock() }, { url });
  onTestFinished(async () => {
    await origin.close();
    server.close();
  });
  return limitedOrigin(origin, { openOriginRead });
}

test('the limit counts a file that is read for its description, and all of a block that is checked', async () => {
  const counted = { bytes: 0, openReads: 0 };
  const origin = await originWith({}, async () => {
    counted.openReads += 1;
    return { take: async (taken) => void (counted.bytes += taken), release: () => void (counted.openReads -= 1) };
  });
  const image = await origin.describe(ref);
  expect(counted).toEqual({ bytes: bytes.length, openReads: 0 });
  await Array.fromAsync(origin.open(image, { offset: 9, length: 1 }));
  expect(counted).toEqual({ bytes: 2 * bytes.length, openReads: 0 });
});

test('a description that comes from headers does not wait for the limit', async () => {
  const origin = await originWith({ etag: '"a"' }, () => Promise.reject(new Error('paused')));
  expect(await origin.describe(ref)).toMatchObject({ imageBytes: bytes.length });
});
