// A proxy in front of Glance can frame a response in many ways. None of them may affect image sharing, rate limiting,
// or the detection of a truncated body.
import { brotliCompressSync, constants, gzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { bytes, FILE, image, isData, start } from './support/file-gateway.ts';
import { ID } from './support/glance-images.ts';
import type { WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';

type Frame = (head: string, body: Buffer) => readonly (string | Buffer)[];

const chunked: Frame = (head, body) => [
  `HTTP/1.1 ${head}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n${body.length.toString(16)}\r\n`,
  body,
  '\r\n0\r\n\r\n',
];
const sized: Frame = (head, body) => [
  `HTTP/1.1 ${head}Connection: close\r\nContent-Length: ${body.length}\r\n\r\n`,
  body,
];
const fast = { params: { [constants.BROTLI_PARAM_QUALITY]: 1 } };
const FRAMES: Readonly<Record<string, Frame>> = {
  chunks: chunked,
  'a body that ends when the connection closes': (head, body) => [`HTTP/1.1 ${head}Connection: close\r\n\r\n`, body],
  'HTTP/1.0': (head, body) => [`HTTP/1.0 ${head}\r\n`, body],
  'chunked gzip': (head, body) => chunked(`${head}Content-Encoding: gzip\r\n`, gzipSync(body)),
  'gzip with Content-Length': (head, body) => sized(`${head}Content-Encoding: gzip\r\n`, gzipSync(body)),
  brotli: (head, body) => sized(`${head}Content-Encoding: br\r\n`, brotliCompressSync(body, fast)),
};

/** Glance behind a proxy that also removes `Content-Md5`. */
function proxy(frame: Frame, { hasRanges = true, metadata = image.metadata, data = bytes } = {}) {
  return ({ target, headers, socket }: WireRequest): void => {
    const send = (status: string, type: string, body: Buffer): void => {
      for (const part of frame(`${status}\r\nContent-Type: ${type}\r\n`, body)) socket.write(part);
      socket.end();
    };
    if (target !== FILE) send('200 OK', 'application/json', Buffer.from(JSON.stringify(metadata)));
    else if (hasRanges && headers['range']) send('416 Range', 'text/html', Buffer.from('no'));
    else send('200 OK', 'application/octet-stream', data);
  };
}

describe.for(Object.entries(FRAMES))('a proxy that responds with %s', ([, frame]) => {
  test.for([true, false])(
    'serves the complete image and counts it against the Glance rate limit (range support: %s)',
    async (hasRanges) => {
      const { gateway } = await start(proxy(frame, { hasRanges }));
      const answer = await query(gateway.url, FILE, { headers: { 'Accept-Encoding': 'gzip, deflate' } });
      expect(answer.body.equals(bytes)).toBe(true);
      expect(answer.headers['content-length']).toBe(`${bytes.length}`);
      expect(gateway.images.origin.takenBytes).toBe(bytes.length);
    },
  );

  test('detects a truncated response and resumes the download', async () => {
    let answers = 0;
    const [whole, truncated] = [proxy(frame, { hasRanges: false }), proxy(frame, { data: bytes.subarray(0, 200_000) })];
    const { gateway } = await start((request) => (isData(request) && answers++ === 0 ? truncated : whole)(request));
    expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
    expect(answers).toBe(2);
  });

  test.for([-100_000, -1])(
    'aborts a forwarded download whose size differs from the metadata by %i bytes',
    async (difference) => {
      const metadata = { ...image.metadata, os_hash_value: null, size: bytes.length - difference };
      const { gateway } = await start(proxy(frame, { metadata }));
      expect((await query(gateway.url, FILE).catch(() => undefined))?.isWhole).not.toBe(true);
    },
  );
});

test('serves an image with the largest metadata that Glance allows, and relays that metadata in full', async () => {
  const notes = Array.from({ length: 128 }, (_, i) => [`note${i}`, '"\\x'.repeat(8000)]);
  const metadata = { ...Object.fromEntries(notes), ...image.metadata };
  const { gateway } = await start(proxy(chunked, { metadata }), { preparedDisks: { plan: async () => undefined } });
  const details = await query(gateway.url, `/v2/images/${ID}`, { headers: { 'X-OpenStack-Request-ID': 'req-nova' } });
  expect(details.body.toString() === JSON.stringify(metadata)).toBe(true);
  expect((await query(gateway.url, FILE)).body.equals(bytes)).toBe(true);
});
