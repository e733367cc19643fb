// The piece source with Glance over HTTP: the number of requests per run, and interrupted responses.
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { Server, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { fullPieceMask, imageRef, publicDomain } from '@quarry/content';
import type { PackDescriptor, PackId, PieceSource } from '@quarry/content';
import { createMemoryImageCatalog, createMemoryPackStore } from '@quarry/content/memory';
import { limitedOrigin } from '@quarry/download';
import { ingestImage } from '@quarry/image';
import { originPieceSource } from '../../../download/src/file/origin-piece-source.ts';
import { createGlanceOrigin } from '@quarry/origin';
import { createSeededRandom, createVirtualClock, silentLogger, systemClock } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { afterEach, expect, test } from 'vitest';
import { glanceId, glanceRecord } from '../../../origin/test/support/glance-like.ts';

const IMAGE_BYTES = 8 * 1024 * 1024;
const RUN_PIECES = 16;
const IDLE_MS = 200;
const ref = imageRef(glanceId(1));

const closers: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const close of closers.splice(0)) await close();
});

interface Served {
  readonly source: PieceSource;
  readonly descriptor: PackDescriptor;
  /** The origin's clock. A read stalls only if a test advances it. */
  readonly clock: VirtualClock;
  /** Ranges that were asked for with GET. */
  readonly ranges: readonly string[];
}

/** An image in a Glance; `send` writes the body of a range. */
async function serve(send: (response: ServerResponse, body: Uint8Array) => void): Promise<Served> {
  const bytes = createSeededRandom(1).bytes(IMAGE_BYTES);
  const record = glanceRecord(ref, bytes);
  const ranges: string[] = [];
  const server: Server = createServer((request, response) => {
    if (!request.url?.endsWith('/file')) return void response.end(JSON.stringify(record));
    const headers = { 'content-md5': String(record.checksum) };
    const [, first, last] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? '') ?? [];
    const [start, end] = [Number(first), Number(last) + 1];
    ranges.push(`${start}-${end}`);
    const range = `bytes ${start}-${end - 1}/${bytes.length}`;
    response.writeHead(206, { ...headers, 'content-length': end - start, 'content-range': range });
    send(response, bytes.subarray(start, end));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const clock = createVirtualClock();
  const origin = createGlanceOrigin({ clock }, { url: `http://127.0.0.1:${port}`, idleTimeoutMs: IDLE_MS });
  closers.push(
    () => origin.close(),
    async () => {
      server.closeAllConnections();
      server.close();
      await once(server, 'close');
    },
  );
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const store = createMemoryPackStore();
  const deps = {
    store,
    catalog: createMemoryImageCatalog(),
    clock: systemClock,
    random: createSeededRandom(1),
    logger: silentLogger,
    signer: {
      publicKey: new Uint8Array(publicKey.export({ format: 'der', type: 'spki' }).subarray(12)),
      sign: async (message: Uint8Array) => new Uint8Array(sign(null, message, privateKey)),
    },
  };
  const stream = (async function* whole() {
    yield bytes;
  })();
  const { manifest } = await ingestImage(deps, {
    ref,
    domain: publicDomain,
    bytes: stream,
    imageBytes: bytes.length,
    hash: undefined,
  });
  const descriptors = new Map<PackId, PackDescriptor>();
  for (const pack of manifest.packs) descriptors.set(pack, (await store.findPack(pack)) as PackDescriptor);
  const source = originPieceSource(
    limitedOrigin(origin, { openOriginRead: async () => ({ take: async () => {}, release() {} }) }),
    await origin.describe(ref),
    manifest,
    (pack) => descriptors.get(pack) as PackDescriptor,
  );
  return { source, descriptor: descriptors.get(manifest.packs[0] as PackId) as PackDescriptor, clock, ranges };
}

/** Adds each piece to `read` when it arrives. Resolves to the error that ended the run, if any. */
async function readRun({ source, descriptor }: Served, read: number[]): Promise<unknown> {
  const wants = Array.from({ length: RUN_PIECES }, (_, piece) => ({ piece, mask: fullPieceMask(descriptor, piece) }));
  try {
    for await (const { piece } of source.readPieces(descriptor.id, wants)) read.push(piece);
  } catch (error) {
    return error;
  }
  return undefined;
}

const everyPiece = Array.from({ length: RUN_PIECES }, (_, piece) => piece);

test('a run of pieces costs the server one request', async () => {
  const served = await serve((response, body) => void response.end(body));
  const read: number[] = [];
  expect(await readRun(served, read)).toBeUndefined();
  expect(read).toEqual(everyPiece);
  expect(served.ranges).toHaveLength(1);
});

test.each([
  ['breaks off', 'ORIGIN_TRUNCATED', (response: ServerResponse) => void response.destroy(), 0],
  ['falls silent', 'ORIGIN_STALLED', () => {}, IDLE_MS],
] as const)('when the server %s in the middle of a run, what came before it is good', async (_, code, stop, stepMs) => {
  const served = await serve((response, body) => {
    response.write(body.subarray(0, body.length / 2), () => stop(response));
  });
  const read: number[] = [];
  let error: unknown;
  void readRun(served, read).then((found) => (error = found));
  await expect.poll(() => read.length).toBeGreaterThan(0);
  await expect.poll(() => served.clock.advance(stepMs).then(() => error)).toMatchObject({ code });
  expect(read).toEqual(everyPiece.slice(0, read.length));
  expect(read.length).toBeLessThanOrEqual(RUN_PIECES / 2);
});
