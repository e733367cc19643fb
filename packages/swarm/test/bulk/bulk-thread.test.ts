// Pieces on their way through the bulk thread: who hashes them, where their memory is, and what a failure does.
import { samplePack } from '@quarry/content/sample-pack';
import { createBufferBank, createRateLimit, silentLogger, systemClock } from '@quarry/runtime';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { bulkProtocols } from '../../src/bulk/bulk-options.ts';
import { createBulkNetwork } from '../../src/bulk/create-bulk-network.ts';
import type { BulkDeps, BulkNetwork } from '../../src/bulk/create-bulk-network.ts';
import type { Answer, Network, RequestOptions } from '../../src/ports/network.ts';
import {
  encodeGetPiece,
  encodeGivenHead,
  encodePieceHead,
  encodePieceRefusal,
} from '../../src/protocol/piece-messages.ts';
import { protocols } from '../../src/protocol/protocols.ts';
import { createReceiving } from '../../src/transfer/pacing.ts';
import { connected, inSlices, runInThisThread, startNode, until } from '../network/nodes.ts';

const pack = samplePack({ seed: 1, chunkCount: 8, chunkBytes: () => 65_536, isCompressible: true });
const { id } = pack.descriptor;
const PIECE_BYTES = 4 * 65_536;
const PIECE = protocols.uncheckedPiece;
const plain = (piece: number): Uint8Array => Buffer.concat([encodePieceHead('plain'), pack.piece(piece).bytes]);

async function startBulk(deps: Partial<BulkDeps> = { runThread: runInThisThread }): Promise<BulkNetwork> {
  const options = { protocols: bulkProtocols, listen: ['/ip4/127.0.0.1/tcp/0'], connectPatienceMs: 60_000 };
  const network = await createBulkNetwork(await startNode(), { logger: silentLogger, ...deps }, options);
  onTestFinished(() => network.close());
  return network;
}

/** An asker that wants piece 1 of the pack, with the buffers of a real node. */
async function meet(asker: BulkNetwork, peer: Network, { memoryBytes = 8 * PIECE_BYTES } = {}) {
  await asker.dial(peer.peerId, peer.addresses());
  await until(() => peer.peers().includes(asker.peerId));
  const bank = createBufferBank({ clock: systemClock }, { maxBytes: memoryBytes });
  const receiving = createReceiving({ bank, limit: createRateLimit(systemClock, Infinity), clock: systemClock });
  let next: Answer = new Uint8Array(0);
  for (const protocol of [PIECE, protocols.ask]) peer.handle(protocol, { maxRequestBytes: 100 }, async () => next);
  const ask = async (answer: Answer, more: Partial<RequestOptions> = {}, protocol: string = PIECE) => {
    next = answer;
    let isVerified = false;
    const bytes = await asker.request(peer.peerId, protocol, encodeGetPiece({ pack: id, piece: 1, mask: 15 }), {
      maxBytes: 2.5 * PIECE_BYTES,
      buffers: receiving.buffersFor(PIECE_BYTES, { onWait() {}, held() {} }),
      pieces: {
        descriptorOf: (named) => (named === id ? pack.descriptor : undefined),
        onVerified: () => void (isVerified = true),
      },
      ...more,
    });
    return { bytes, isVerified };
  };
  return { bank, ask };
}

test('a worker thread says that a piece is right only if it is the requested one, with every byte', async () => {
  const asker = await startBulk({});
  const { ask, bank } = await meet(asker, await startBulk());
  const given = (piece: number, body: Uint8Array, named = id, more = 0): Uint8Array =>
    Buffer.concat([encodeGivenHead({ encoding: 'plain', pack: named, piece, mask: 15, more }), body]);
  const framed = (piece: number): Uint8Array => Buffer.concat([encodePieceHead('zstd'), pack.framed(piece).frame]);
  const flipped = plain(1).map((byte, at, { length }) => (at === length - 1 ? byte ^ 1 : byte));
  const cases: readonly [string, string, Uint8Array, boolean][] = [
    ['the piece', PIECE, plain(1), true],
    ['its frame', PIECE, framed(1), true],
    ['a wrong last bit', PIECE, flipped, false],
    ['a byte too few', PIECE, plain(1).subarray(0, -1), false],
    ['another piece', PIECE, plain(0), false],
    ['the frame of another piece', PIECE, framed(0), false],
    ['a refusal', PIECE, encodePieceRefusal({ kind: 'absent' }), false],
    ['a gift', protocols.ask, given(0, pack.piece(0).bytes), true],
    ['a gift of two pieces', protocols.ask, given(0, pack.bytes, id, 1), true],
    [
      'two pieces, the second one wrong',
      protocols.ask,
      given(0, Buffer.concat([pack.run(0, 4), pack.run(0, 4)]), id, 1),
      false,
    ],
    ['two pieces, the second one missing', protocols.ask, given(0, pack.run(0, 4), id, 1), false],
    ['two pieces as one', protocols.ask, given(0, pack.bytes), false],
    ['more pieces than the pack has', protocols.ask, given(1, pack.run(4, 4), id, 1), false],
    ['a gift under a wrong number', protocols.ask, given(1, pack.piece(0).bytes), false],
    [
      'a gift of an unknown pack',
      protocols.ask,
      given(0, pack.piece(0).bytes, samplePack({ seed: 2 }).descriptor.id),
      false,
    ],
  ];
  for (const [name, protocol, answer, isRight] of cases) {
    const { bytes, isVerified } = await ask(answer, {}, protocol);
    expect({ name, isVerified, isSame: Buffer.compare(bytes, answer) === 0 }).toEqual({
      name,
      isVerified: isRight,
      isSame: true,
    });
    bank.give(bytes);
  }
  expect(bank.view().takenBytes).toBe(0);
  expect(asker.bulk().fallbacks).toBe(0);
});

describe('the memory of a receiver', () => {
  test('is used again for the next piece', async () => {
    const { ask, bank } = await meet(await startBulk(), await startBulk());
    const first = await ask(plain(1));
    new Uint8Array(first.bytes.buffer)[0] = 77; // before the place of the answer
    bank.give(first.bytes);
    expect(new Uint8Array((await ask(plain(1))).bytes.buffer)[0]).toBe(77);
  });

  test('limits the pieces: the second one waits for the buffer of the first', async () => {
    const { ask, bank } = await meet(await startBulk(), await startBulk(), { memoryBytes: 1.5 * PIECE_BYTES });
    const first = await ask(plain(1));
    const second = ask(plain(1));
    await until(() => bank.view().waiting === 1);
    bank.give(first.bytes);
    expect((await second).isVerified).toBe(true);
  });

  test.for([8, 1.5])('of %f pieces is free again when answers break off or are cancelled', async (pieces) => {
    const { ask, bank } = await meet(await startBulk(), await startBulk(), { memoryBytes: pieces * PIECE_BYTES });
    await expect(ask(inSlices(PIECE_BYTES, [100_000].values()))).rejects.toMatchObject({ code: 'SWARM_UNREACHABLE' });
    await expect(ask(new Uint8Array(3 * PIECE_BYTES))).rejects.toMatchObject({ code: 'SWARM_TOO_LARGE' });
    const leaving = new AbortController();
    const onProgress = (): void => leaving.abort(new Error('not wanted'));
    await expect(ask(plain(1), { signal: leaving.signal, onProgress })).rejects.toThrow('not wanted');
    expect(bank.view()).toMatchObject({ takenBytes: 0, waiting: 0 });
  });

  test('is not taken twice by a request that has to use libp2p', async () => {
    const { ask, bank } = await meet(await startBulk(), await startNode());
    const { bytes, isVerified } = await ask(plain(1));
    bank.give(bytes);
    expect([isVerified, bank.view().takenBytes]).toEqual([false, 0]);
  });
});

test('a sender gets the memory of its answer back', async () => {
  const { ask } = await meet(await startBulk(), await startBulk());
  const returned = Promise.withResolvers<Uint8Array>();
  const body = new Uint8Array(pack.piece(1).bytes);
  await ask({ head: encodePieceHead('plain'), body, release: returned.resolve });
  expect(Buffer.compare(await returned.promise, pack.piece(1).bytes)).toBe(0);
  expect(body).toHaveLength(0); // It was moved, and not copied.
});

test('a request that the bulk thread has read before a ban is not served after it', async () => {
  const [asker, peer] = [await startBulk(), await startBulk()];
  await asker.dial(peer.peerId, peer.addresses());
  await connected(peer, asker.peerId);
  const handler = vi.fn(async () => new Uint8Array(1));
  peer.handle(PIECE, { maxRequestBytes: 100 }, handler);
  const ask = (): Promise<Uint8Array> => asker.request(peer.peerId, PIECE, new Uint8Array(1), { maxBytes: 1 });
  await ask(); // opens the connection
  await until(() => peer.traffic().openServed === 0);
  const answer = ask();
  // The call to the main thread waits for the end of this turn of the event loop, and arrives in the next one.
  while (peer.traffic().openServed === 0) await new Promise(setImmediate);
  peer.ban(asker.peerId, 'a test');
  await expect(answer).rejects.toThrow();
  await until(() => peer.traffic().openServed === 0);
  expect(handler).toHaveBeenCalledOnce();
});

test('if the thread fails, its requests fail, the log says so, and later requests use libp2p', async () => {
  const failure = Promise.withResolvers<void>();
  const error = vi.fn();
  let crash = (): void => {};
  const asker = await startBulk({
    logger: { ...silentLogger, error },
    runThread(start) {
      void runInThisThread({ ...start, options: { ...start.options, listen: [] } });
      crash = () => {
        start.port.close();
        failure.reject(new Error('out of memory'));
      };
      return failure.promise;
    },
  });
  const { ask, bank } = await meet(asker, await startBulk());
  const never = { head: new Uint8Array(0), body: plain(1), pace: () => new Promise<number>(() => crash()) };
  await expect(ask(never)).rejects.toMatchObject({ code: 'SWARM_CLOSED' });
  expect(bank.view().takenBytes).toBe(0);
  expect(error).toHaveBeenCalledWith(expect.stringContaining('Restart Quarry'), { error: 'out of memory' });
  expect(Buffer.compare((await ask(plain(1))).bytes, plain(1))).toBe(0);
  expect(asker.bulk().fallbacks).toBe(1);
});
