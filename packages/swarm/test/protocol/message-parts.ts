/** Random parts of messages. */
import {
  createManifestBuilder,
  fixed64k,
  imageLocatorFrom,
  imageRef,
  manifestIdFrom,
  packIdFrom,
  publicDomain,
  signImageRecord,
  signTicket,
} from '@quarry/content';
import type { ImageRecord, PeerId } from '@quarry/content';
import { generateKeyPairSync, sign } from 'node:crypto';
import fc from 'fast-check';
import type { AskedPack } from '../../src/protocol/piece-messages.ts';
import { pieceSetOf } from '../../src/protocol/piece-set.ts';
import { fullMask, shapeFor } from '../../src/scheduler/piece-masks.ts';

export const bytes32 = fc.uint8Array({ minLength: 32, maxLength: 32 });
export const packArb = bytes32.map(packIdFrom);
export const peerArb = fc.string({
  unit: fc.constantFrom('1', '2', 'D', 'K', 'o', 'W', 'x'),
  minLength: 1,
  maxLength: 60,
}) as fc.Arbitrary<PeerId>;
const shape = shapeFor(4096);
const masksArb = fc.array(fc.tuple(fc.nat(255), fc.oneof(fc.constant(0xffff), fc.integer({ min: 1, max: 0xfffe }))), {
  maxLength: 40,
});
const setArb = masksArb.map((entries) => {
  const masks = new Uint16Array(shape.pieceCount);
  for (const [piece, mask] of entries) masks[piece] = mask & fullMask(shape, piece);
  return pieceSetOf(masks, shape);
});
export const havesArb = fc.uniqueArray(fc.record({ pack: packArb, set: setArb }), {
  maxLength: 6,
  selector: (have) => have.pack,
});
export const addressesArb = fc.array(fc.constantFrom('/ip4/10.0.0.1/tcp/4001', '/dns4/a.example/tcp/1', ''), {
  maxLength: 3,
});
export const sequenceArb = fc.nat({ max: Number.MAX_SAFE_INTEGER });
export const memberArb = fc.record({
  peer: peerArb,
  role: fc.constantFrom('node' as const, 'seeder' as const),
  zone: fc.constantFrom('', 'rack-7', 'Zürich'),
  host: fc.constantFrom('', 'compute-7'),
  addresses: addressesArb,
  sequence: sequenceArb,
  sentAtMs: sequenceArb,
  ttlMs: fc.nat(3_600_000),
});
/** Not a number alone: its beginning is one too. */
export const jsonArb = fc.array(fc.oneof(fc.integer(), fc.string(), fc.boolean(), fc.constant(null)), { maxLength: 4 });
const limitArb = fc.oneof(fc.constant(Infinity), fc.nat({ max: 2 ** 40 }));
const orderLimitArb = fc.oneof(fc.constant(Infinity), fc.integer({ min: 1, max: 2 ** 40 }));
export const orderArb = fc.record({
  word: fc.oneof(
    fc.record({
      kind: fc.constant('budget' as const),
      budget: fc.record({ bytesPerSecond: orderLimitArb, reads: orderLimitArb }),
    }),
    fc.constantFrom({ kind: 'configuredBudget' as const }, { kind: 'lock' as const }, { kind: 'unlock' as const }),
    fc.record({
      kind: fc.constant('ban' as const),
      peer: peerArb,
      reason: fc.constantFrom('', 'lies', 'ü'.repeat(100)),
    }),
    fc.record({ kind: fc.constant('unban' as const), peer: peerArb }),
  ),
  issuedAtMs: sequenceArb,
  issuer: bytes32,
  signature: fc.uint8Array({ minLength: 64, maxLength: 64 }),
});
export const budgetAskArb = fc.record({
  sequence: sequenceArb,
  token: sequenceArb,
  lends: fc.boolean(),
  wantsReads: fc.nat(100),
  heldReads: fc.nat(100),
  sends: fc.boolean(),
  wantsBytesPerSecond: limitArb,
});
export const budgetAnswerArb = fc.record({
  token: fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }),
  leaseMs: fc.nat(600_000),
  promiseMs: fc.nat(600_000),
  bytesPerSecond: limitArb,
  reads: fc.nat(100),
  keepReads: fc.oneof(fc.constant(Infinity), fc.integer({ min: 100, max: 1000 })),
  budget: fc.record({ bytesPerSecond: limitArb, reads: limitArb }),
});
export const provenPackArb: fc.Arbitrary<AskedPack> = fc.record({
  pack: packArb,
  need: setArb,
  have: setArb,
  proof: bytes32,
});
/** Private packs before, after and between others. */
export function uniquePacks([first, ...rest]: readonly [AskedPack, AskedPack[], AskedPack[]]): AskedPack[] {
  const packs = [...rest.flat().slice(0, 2), first, ...rest.flat().slice(2)];
  return packs.filter(({ pack }, i) => packs.findIndex((other) => other.pack === pack) === i);
}
export const askedPacksArb = fc.uniqueArray(fc.record({ pack: packArb, need: setArb, have: setArb }), {
  maxLength: 4,
  selector: (asked) => asked.pack,
});
export const encodingArb = fc.constantFrom('plain' as const, 'zstd' as const);
export const bodyArb = fc.uint8Array({ maxLength: 200 });
export const pieceArb = fc.record({ pack: packArb, piece: fc.nat(255), mask: fc.integer({ min: 1, max: 0xffff }) });

const { privateKey, publicKey } = generateKeyPairSync('ed25519');
const signer = {
  publicKey: new Uint8Array(publicKey.export({ type: 'spki', format: 'der' }).subarray(-32)),
  sign: async (bytes: Uint8Array) => new Uint8Array(sign(null, bytes, privateKey)),
};
export const someRecords: readonly ImageRecord[] = await Promise.all(
  ['a', 'b'].map((name) =>
    signImageRecord(
      {
        ref: imageRef(name),
        domain: publicDomain,
        imageBytes: 5,
        hash: undefined,
        manifest: manifestIdFrom(new Uint8Array(32)),
        publishedAtMs: 1_750_000_000_000,
      },
      signer,
    ),
  ),
);

export const someTicket = await signTicket(
  { manifest: manifestIdFrom(new Uint8Array(32)), bearer: '12D3KooWA', expiresAtMs: 1_750_000_060_000 },
  signer,
);
export const heldImages = await Promise.all(
  [1, 2].map(async (chunks) => {
    const builder = createManifestBuilder({ domain: publicDomain, cutter: fixed64k });
    builder.addZeros(chunks * 65_536);
    const manifest = builder.build();
    const { id, domain, imageBytes, hash } = manifest;
    const fields = { ref: imageRef('a'), domain, imageBytes, hash, manifest: id, publishedAtMs: 5 };
    return { record: await signImageRecord(fields, signer), manifest };
  }),
);
export const newsArb = fc.oneof(
  fc.record({ kind: fc.constant('here' as const), locator: bytes32.map(imageLocatorFrom), ttlMs: fc.nat(3_600_000) }),
  fc.record({ kind: fc.constant('gone' as const), locator: bytes32.map(imageLocatorFrom), voucher: bytes32 }),
);

export function joined(head: Uint8Array, body: Uint8Array): Uint8Array {
  return new Uint8Array(Buffer.concat([head, body]));
}
