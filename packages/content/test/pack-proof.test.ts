import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { checkPackProof, makePackProof } from '../src/pack-secret.ts';

const secretArb = fc.uint8Array({ minLength: 32, maxLength: 32 });
const peerArb = fc.string({ unit: fc.constantFrom('1', '2', 'D', 'K'), minLength: 1, maxLength: 6 });
const peersArb = fc.record({ requester: peerArb, server: peerArb });
const secret = new Uint8Array(32).fill(7);

test('accepts a pack proof only for the same secret, requester and server', async () => {
  await fc.assert(
    fc.property(secretArb, peersArb, secretArb, peersArb, (mine, peers, other, others) => {
      const proof = makePackProof(mine, peers);
      const isSame =
        Buffer.compare(mine, other) === 0 && peers.requester === others.requester && peers.server === others.server;
      expect(checkPackProof(proof, mine, peers)).toBe(true);
      expect(checkPackProof(proof, other, others)).toBe(isSame);
      expect(checkPackProof(proof, other, peers)).toBe(Buffer.compare(mine, other) === 0);
    }),
  );
});

test('rejects a pack proof if the peers are swapped or a character moves from one peer ID to the other', () => {
  const proof = makePackProof(secret, { requester: 'ab', server: 'c' });
  expect(checkPackProof(proof, secret, { requester: 'c', server: 'ab' })).toBe(false);
  expect(checkPackProof(proof, secret, { requester: 'a', server: 'bc' })).toBe(false);
});

test('rejects a pack proof that is missing, has the wrong length or has a flipped bit', () => {
  const peers = { requester: 'a', server: 'b' };
  const proof = makePackProof(secret, peers);
  expect(proof.length).toBe(32);
  for (let bit = 0; bit < 256; bit += 1) {
    const flipped = proof.slice();
    flipped[bit >> 3] = (flipped[bit >> 3] ?? 0) ^ (1 << (bit & 7));
    expect(checkPackProof(flipped, secret, peers)).toBe(false);
  }
  for (const other of [undefined, proof.subarray(1), new Uint8Array(0), Buffer.concat([proof, Buffer.of(0)])]) {
    expect(checkPackProof(other, secret, peers)).toBe(false);
  }
});

test('makePackProof throws a TypeError for a secret or peer ID of invalid length', () => {
  expect(() => makePackProof(secret.subarray(1), { requester: 'a', server: 'b' })).toThrow(TypeError);
  expect(() => makePackProof(secret, { requester: '', server: 'b' })).toThrow(TypeError);
  expect(() => makePackProof(secret, { requester: 'a', server: 'x'.repeat(256) })).toThrow(TypeError);
});
