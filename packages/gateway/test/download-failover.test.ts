import { once } from 'node:events';
import { connect } from 'node:net';
import { createVirtualClock } from '@quarry/runtime';
import type { VirtualClock } from '@quarry/runtime';
import { describe, expect, it } from 'vitest';
import {
  FILE,
  bytes,
  image,
  start,
  asGlance,
  head,
  isData,
  withData,
  rangesOf,
  never,
  fail,
  until,
} from './support/file-gateway.ts';
import { respondAsGlance, imageFixture, patternBytes } from './support/glance-images.ts';
import { openBroken, openBytes } from './support/memory-images.ts';
import { reply } from './support/scripted-glance.ts';
import type { WireRequest } from './support/scripted-glance.ts';
import { query } from './support/start-gateway.ts';
import type { TestGateway } from './support/start-gateway.ts';

/** Advances the virtual clock one second at a time, so that real sockets can keep up. */
async function advanceSeconds(seconds: number, clock: VirtualClock): Promise<void> {
  for (let second = 0; second < seconds; second += 1) {
    await clock.advance(1_000);
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Advances the virtual clock only until the condition holds, so that no timeout races the I/O that follows. */
async function advanceUntil(clock: VirtualClock, condition: () => boolean): Promise<void> {
  while (!condition()) await clock.advance(1_000);
}

describe('failover during a download', () => {
  const breaks: readonly (readonly [how: string, then: () => Promise<unknown>])[] = [
    ['fails', fail],
    ['ends prematurely', async () => undefined],
  ];
  it.each(breaks)('resumes from Glance at the exact byte offset when the read from the cluster %s', async (_, then) => {
    const { glance, gateway } = await start();
    gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, then);
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, isWhole: true });
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=131072-300000']);
    expect(gateway.served).toMatchObject([
      { served: 'quarry', bytesBySource: { local: 131_072, origin: bytes.length - 131_072 } },
    ]);
    expect(gateway.served[0]?.reason).toBeTruthy();
    expect(gateway.images.origin).toEqual({ held: 0, takenBytes: bytes.length - 131_072 });
  });

  it('resumes a range request from Glance within the requested range', async () => {
    const { glance, gateway } = await start();
    gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 70_000, fail);
    const answer = await query(gateway.url, FILE, { headers: { Range: 'bytes=50000-100000' } });
    expect(answer.body.equals(bytes.subarray(50_000, 100_001))).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=70000-100000']);
  });

  it('resumes by skipping the start of the full image if the Glance store does not support ranges', async () => {
    const { glance, gateway } = await start(respondAsGlance(image, { hasRanges: false }));
    gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, fail);
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=131072-300000', undefined]);
    expect(gateway.images.origin.takenBytes).toBe(bytes.length);
  });

  it.each([5_000, 30_000])('resumes from Glance when the cluster sends no data for %d ms', async (waitsMs) => {
    const clock = createVirtualClock();
    const { gateway } = await start(asGlance, { clock, download: { stallMs: waitsMs } });
    gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, never);
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\nConnection: close\r\n\r\n`);
    const blocks: Buffer[] = [];
    let receivedBytes = 0;
    socket.on('data', (block: Buffer) => {
      blocks.push(block);
      receivedBytes += block.length;
    });
    await until(() => receivedBytes > 131_072);
    await clock.advance(waitsMs - 1);
    expect(gateway.served).toEqual([]);
    await clock.advance(1);
    await once(socket, 'close');
    const all = Buffer.concat(blocks);
    expect(all.subarray(all.indexOf('\r\n\r\n') + 4).equals(bytes)).toBe(true);
    expect(gateway.served).toMatchObject([{ served: 'quarry', reason: 'IMAGE_STALLED' }]);
  });

  it('stops at the last requested byte when resuming a range from a Glance store without range support', async () => {
    const { glance, gateway } = await start(respondAsGlance(image, { hasRanges: false }));
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 70_000, fail) : undefined;
    const answer = await query(gateway.url, FILE, { headers: { Range: 'bytes=50000-100000' } });
    expect(answer.body.equals(bytes.subarray(50_000, 100_001))).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=70000-100000', undefined]);
  });

  it('aborts a download when the gateway shuts down, even if the client is not reading', async () => {
    const large = Buffer.alloc(32 * 2 ** 20); // larger than the socket buffers
    const { gateway } = await start(respondAsGlance(imageFixture(large)));
    gateway.images.onOpen = async (_, options) => openBytes(large, options, large.length);
    const socket = connect(gateway.port, '127.0.0.1').on('error', () => {});
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\n\r\n`);
    await once(socket, 'readable');
    await gateway.close();
    socket.destroy();
    expect(gateway.served).toMatchObject([{ served: 'interrupted', reason: 'GATEWAY_CLOSED' }]);
  });

  it('keeps waiting for a Glance read slot long after the stall timeout while other downloads are reading', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start(asGlance, { clock, download: { stallMs: 5_000 } });
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 131_072, never) : undefined;
    let hasSlot = false;
    gateway.images.onOriginRead = async (signal) => {
      await clock.sleep(120_000, { signal });
      hasSlot = true;
      return { take: async () => {}, release: () => {} };
    };
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.opened.length > 0 && clock.pending > 0);
    await advanceUntil(clock, () => hasSlot || gateway.served.length > 0);
    const answer = await answered;
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=131072-300000']);
  });

  it('resumes from Glance when the cluster stalls after making progress for longer than the stall timeout', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start(asGlance, { clock, download: { stallMs: 5_000 } });
    gateway.images.onOpen = async (_, options) => ({
      ...openBroken(bytes, options, 131_072, never),
      progress: () => Math.min(clock.now(), 27_000) * 100_000,
    });
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.opened.length > 0 && clock.pending > 0);
    await advanceUntil(clock, () => gateway.images.origin.held > 0);
    expect(clock.now()).toBeLessThanOrEqual(40_000);
    const answer = await answered;
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=131072-300000']);
  });

  it('completes the download from Glance when only a short stall timeout is configured', async () => {
    const { gateway } = await start(asGlance, { download: { stallMs: 200 } });
    gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, never);
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
  });

  describe('after failover to Glance', () => {
    /**
     * Starts a download whose cluster source fails at byte 131072. Glance sends another 64 KiB and then pauses.
     * Resolves once the client has received that data.
     */
    async function startFailover(clock: ReturnType<typeof createVirtualClock>): Promise<{
      readonly gateway: TestGateway;
      readonly answered: ReturnType<typeof query>;
      readonly sendFromGlance: (until: number) => void;
      readonly glanceSocket: () => WireRequest['socket'];
    }> {
      const requested: WireRequest[] = [];
      let given = 131_072;
      const sendFromGlance = (end: number): void => {
        requested[0]?.socket.write(bytes.subarray(given, end));
        given = end;
      };
      const { gateway } = await start(
        withData((request) => {
          requested.push(request);
          request.socket.write(
            `HTTP/1.1 206 Partial Content\r\nContent-Type: application/octet-stream\r\nContent-Range: bytes 131072-300000/300001\r\nContent-Length: ${bytes.length - 131_072}\r\n\r\n`,
          );
          sendFromGlance(196_608);
        }),
        { clock, stallMs: 120_000, download: { retryMs: 200, queueMs: 120_000 } },
      );
      gateway.images.onOpen = async (_, options) => openBroken(bytes, options, 131_072, fail);
      const answered = query(gateway.url, FILE);
      // At the start of a read, the limit also counts as many bytes in flight as have arrived.
      await until(() => gateway.images.origin.takenBytes === 2 * 65_536);
      return { gateway, answered, sendFromGlance, glanceSocket: () => requested[0]?.socket ?? missing() };
    }
    const missing = (): never => {
      throw new Error('Glance received no request');
    };

    it('switches back to the cluster when it recovers, and stops reading from the Glance store', async () => {
      const clock = createVirtualClock();
      const { gateway, answered, glanceSocket } = await startFailover(clock);
      const closed = once(glanceSocket(), 'close');
      gateway.images.onOpen = async (_, options) => openBytes(bytes, options);
      await clock.advance(2_000);
      await until(() => gateway.images.opened.length === 2);
      expect(gateway.images.opened[1]).toMatchObject({ offset: 196_608, length: 300_001 - 196_608 });
      const answer = await answered;
      await closed;
      expect(answer).toMatchObject({ status: 200, isWhole: true });
      expect(answer.body.equals(bytes)).toBe(true);
      expect(gateway.images.origin).toEqual({ held: 0, takenBytes: 2 * 65_536 });
    });

    it('keeps retrying the cluster, and reads from Glance for as long as the cluster is unavailable', async () => {
      const clock = createVirtualClock();
      const { gateway, answered, sendFromGlance } = await startFailover(clock);
      gateway.images.onOpen = async () => undefined;
      for (let requested = 2; requested <= 4; requested += 1) {
        await clock.advance(2_000);
        await until(() => gateway.images.opened.length === requested);
      }
      sendFromGlance(bytes.length);
      expect((await answered).body.equals(bytes)).toBe(true);
      expect(gateway.images.origin.held).toBe(0);
    });

    it('cancels a pending attempt to switch back to the cluster when the download is aborted', async () => {
      const clock = createVirtualClock();
      const { gateway, answered, glanceSocket } = await startFailover(clock);
      let isEnded = false;
      gateway.images.onOpen = (_, { signal }) =>
        new Promise((_resolve, reject) => {
          signal.addEventListener('abort', () => {
            isEnded = true;
            reject(signal.reason);
          });
        });
      await clock.advance(2_000);
      await until(() => gateway.images.opened.length === 2);
      glanceSocket().end(); // Glance disconnects, and no other source has the image
      gateway.images.onOriginRead = never;
      await advanceUntil(clock, () => isEnded);
      expect(await answered.catch(() => 'interrupted')).not.toMatchObject({ isWhole: true });
    });
  });

  it('resumes from the cluster if it recovers while the download is waiting for a Glance read slot', async () => {
    const { glance, gateway } = await start(asGlance, { download: { retryMs: 5 } });
    gateway.images.onOriginRead = never;
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 131_072, fail) : openBytes(bytes, options);
    const answer = await query(gateway.url, FILE);
    expect(answer.body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual([]);
    expect(gateway.images.opened).toMatchObject([{ offset: 0 }, { offset: 131_072, length: bytes.length - 131_072 }]);
  });

  it.each([
    ['the image ID now refers to different content in Glance', { os_hash_value: 'ab'.repeat(64) }, 200],
    ['the image has been deleted', {}, 404],
    ['the token has expired', {}, 401],
  ])('aborts the download if the read from the cluster fails and %s', async (_, metadata, status) => {
    let shows = 0;
    const { glance, gateway } = await start((request) => {
      if (request.target.endsWith('/file') || shows++ === 0) return asGlance(request);
      reply(request, `${status} So`, [['Content-Type', 'x']], JSON.stringify({ ...image.metadata, ...metadata }));
    });
    gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, fail);
    const answer = await query(gateway.url, FILE);
    expect(answer).toMatchObject({ status: 200, isWhole: false });
    expect(bytes.subarray(0, 131_072).equals(answer.body)).toBe(true);
    expect(rangesOf(glance)).toEqual([]);
    expect(gateway.served).toMatchObject([{ served: 'interrupted', sentBytes: 131_072 }]);
    expect(gateway.images.origin.held).toBe(0);
  });

  it.each([
    ['a different range', 'bytes 0-168928/300001'],
    ['a different image size', 'bytes 131072-300000/300002'],
  ])('aborts the download if Glance resumes it with %s', async (_, range) => {
    const { gateway } = await start(
      withData((request) => reply(request, '206 Partial Content', [['Content-Range', range]], bytes.subarray(131_072))),
    );
    gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, fail);
    const answer = await query(gateway.url, FILE);
    expect(answer.isWhole).toBe(false);
    expect(bytes.subarray(0, 131_072).equals(answer.body)).toBe(true);
  });

  it('aborts the download if a proxy sends the remaining data in an unknown encoding', async () => {
    const { glance, gateway } = await start(
      withData((request) =>
        reply(
          request,
          '206 Partial Content',
          [
            ['Content-Range', 'bytes 131072-300000/300001'],
            ['Content-Encoding', 'compress'],
          ],
          bytes.subarray(131_072),
        ),
      ),
    );
    gateway.images.onOpen = async (_image, options) => openBroken(bytes, options, 131_072, fail);
    const answer = await query(gateway.url, FILE, { headers: { 'Accept-Encoding': 'gzip, deflate' } });
    expect(answer.isWhole).toBe(false);
    expect(glance.requests.filter(isData).map(({ headers }) => headers['accept-encoding'])).toEqual(['identity']);
  });

  it('requests the remaining range again when Glance sends no data for the stall timeout', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start(
      withData((request, n) => {
        if (n > 0) return asGlance(request);
        // Send only part of the body, like a connection that is starved by a saturated link.
        request.socket.write(
          `HTTP/1.1 206 Partial Content\r\nContent-Range: bytes 131072-300000/300001\r\nContent-Length: ${bytes.length - 131_072}\r\n\r\n`,
        );
        request.socket.write(bytes.subarray(131_072, 196_608));
      }),
      { clock, stallMs: 20_000 },
    );
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 131_072, fail) : undefined;
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.origin.takenBytes === 2 * 65_536);
    await advanceSeconds(19, clock);
    expect(rangesOf(glance)).toHaveLength(1);
    await advanceSeconds(20, clock);
    expect((await answered).body.equals(bytes)).toBe(true);
    expect(rangesOf(glance)).toEqual(['bytes=131072-300000', 'bytes=196608-300000']);
  });

  it.each([0.2, 0.45, 0.9])(
    'reads less than two copies from a store without ranges that ends each response after about %d of the image',
    async (fraction) => {
      let sentBytes = 0;
      const { gateway } = await start(
        withData((request, n) => {
          if (request.headers['range'] !== undefined) return reply(request, '400 Bad Request', []);
          // Each response gets slightly further, as can happen with a proxy that limits the duration of requests.
          const sent = bytes.subarray(0, Math.floor(fraction * bytes.length) + 100 * n);
          sentBytes += sent.length;
          head(request);
          request.socket.end(sent);
        }),
        { download: { retryMs: 1 } },
      );
      expect((await query(gateway.url, FILE)).isWhole).toBe(false);
      expect(sentBytes).toBeLessThan(2 * bytes.length);
      expect(gateway.served).toMatchObject([{ message: expect.stringContaining('timeouts of any proxy') }]);
    },
  );

  it('restarts a stalled response from a store without ranges only once, and then waits for it', async () => {
    const clock = createVirtualClock();
    const stalled: WireRequest[] = [];
    const { gateway } = await start(
      withData((request) => {
        if (request.headers['range'] !== undefined) return reply(request, '400 Bad Request', []);
        stalled.push(request);
        head(request);
        request.socket.write(bytes.subarray(0, 100_000));
      }),
      { clock, stallMs: 5000, idleTimeoutMs: 300_000 },
    );
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.origin.takenBytes === 2 * 100_000);
    await advanceSeconds(6, clock);
    await until(() => gateway.images.origin.takenBytes === 3 * 100_000);
    await advanceSeconds(60, clock);
    expect(stalled).toHaveLength(2);
    stalled[1]?.socket.write(bytes.subarray(100_000));
    expect((await answered).body.equals(bytes)).toBe(true);
  });

  it('aborts the download only after Glance has been unresponsive for the entire idle timeout', async () => {
    const clock = createVirtualClock();
    let isRequested = false;
    const { gateway } = await start(
      withData(() => void (isRequested = true)),
      { clock, download: { idleTimeoutMs: 20_000 } },
    );
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 131_072, fail) : undefined;
    const answered = query(gateway.url, FILE);
    await until(() => isRequested);
    await clock.advance(19_000);
    expect(gateway.served).toEqual([]);
    await clock.advance(1_001);
    expect((await answered).isWhole).toBe(false);
    expect(gateway.served).toMatchObject([{ served: 'interrupted' }]);
  });

  it('aborts the download only after it has waited the entire queue timeout for a Glance read slot', async () => {
    const clock = createVirtualClock();
    const { glance, gateway } = await start(asGlance, {
      clock,
      download: { idleTimeoutMs: 5_000, queueMs: 20_000, retryMs: 100 },
    });
    gateway.images.onOpen = async (_, options) =>
      gateway.images.opened.length === 1 ? openBroken(bytes, options, 131_072, fail) : undefined;
    gateway.images.onOriginRead = never;
    const answered = query(gateway.url, FILE);
    await until(() => gateway.images.opened.length > 0);
    await clock.advance(19_000);
    expect(gateway.served).toEqual([]);
    expect(gateway.images.opened.length).toBeGreaterThan(10);
    await clock.advance(1_001);
    const answer = await answered;
    expect(answer.isWhole).toBe(false);
    expect(bytes.subarray(0, 131_072).equals(answer.body)).toBe(true);
    expect(gateway.served).toMatchObject([
      { served: 'interrupted', reason: 'IMAGE_STALLED', message: expect.stringContaining(' ') },
    ]);
    expect(rangesOf(glance)).toEqual([]);
  });

  it('cancels the read from the cluster when the client disconnects', async () => {
    const { gateway } = await start();
    let reason: unknown;
    gateway.images.onOpen = async (_, options) => {
      options.signal.addEventListener('abort', () => {
        reason = options.signal.reason;
      });
      return openBroken(bytes, options, 131_072, never);
    };
    const socket = connect(gateway.port, '127.0.0.1');
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\n\r\n`);
    await once(socket, 'data');
    socket.destroy();
    await until(() => gateway.served.length > 0);
    expect(reason).toBeDefined();
    expect(gateway.served).toMatchObject([{ served: 'interrupted', reason: 'GATEWAY_CLIENT_GONE' }]);
  });

  it('applies backpressure to the cluster while the client is not reading', async () => {
    const big = patternBytes(32 * 2 ** 20);
    const { gateway } = await start(respondAsGlance(imageFixture(big)));
    let given = 0;
    gateway.images.onOpen = async (_, options) => {
      const opened = openBytes(big, options, 2 ** 20);
      return {
        ...opened,
        bytes: (async function* () {
          for await (const block of opened.bytes) {
            given += block.length;
            yield block;
          }
        })(),
      };
    };
    const socket = connect(gateway.port, '127.0.0.1');
    socket.pause();
    socket.write(`GET ${FILE} HTTP/1.1\r\nHost: g\r\nConnection: close\r\n\r\n`);
    let before = -1;
    while (given === 0 || given !== before) {
      before = given;
      for (let i = 0; i < 50; i += 1) await new Promise((resolve) => setImmediate(resolve));
    }
    expect(given).toBeLessThan(big.length / 2);
    let received = 0;
    socket.on('data', (block: Buffer) => {
      received += block.length;
    });
    socket.resume();
    await once(socket, 'close');
    expect(given).toBe(big.length);
    expect(received).toBeGreaterThan(big.length);
  });
});
