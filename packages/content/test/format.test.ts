// Checks FORMAT.md against the code by comparing its limits, and by decoding and re-encoding its examples.
import { createPrivateKey, sign } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { cdc64k, fixed64k, createChunker, GEAR } from '../src/chunker.ts';
import { digestHex, digestOf } from '../src/digest.ts';
import { chunkNeeds } from '../src/chunk-needs.ts';
import { dedupScope, imageRef, packId, publicScope } from '../src/ids.ts';
import { decodeImageRecord, encodeImageRecord, signImageRecord, verifyImageRecord } from '../src/image-record.ts';
import { encodeImageKey, imageLocator } from '../src/image-key.ts';
import { deriveImageSecret, makeImageProof } from '../src/image-secret.ts';
import { limits } from '../src/limits.ts';
import { createManifestBuilder } from '../src/manifest-builder.ts';
import { decodeManifest, encodeManifest } from '../src/manifest.ts';
import type { Manifest } from '../src/manifest.ts';
import { createPackDescriptor, decodePackDescriptor, encodePackDescriptor } from '../src/pack-codec.ts';
import type { PackDescriptor } from '../src/pack-descriptor.ts';
import { checkPackProof, makePackProof, packLocator } from '../src/pack-secret.ts';
import { openTombstone, signTombstone } from '../src/tombstone.ts';

const page = readFileSync(join(import.meta.dirname, '..', 'FORMAT.md'), 'utf8');
const examples = new Map(
  [...page.matchAll(/<!-- example: ([a-z-]+) -->\n```\n([^`]*)```/g)].map(([, name, text]) => [
    name,
    (text ?? '').trim(),
  ]),
);
const example = (name: string): string => examples.get(name) ?? `FORMAT.md has no example "${name}"`;
const exampleBytes = (name: string): Uint8Array => Buffer.from(example(name).replaceAll(/\s/g, ''), 'hex');
const wrapped = (bytes: Uint8Array): string =>
  (
    Buffer.from(bytes)
      .toString('hex')
      .match(/.{1,64}/g) ?? []
  ).join('\n');

function packOf(owner: ReturnType<typeof dedupScope>, chunks: readonly Uint8Array[]): PackDescriptor {
  return createPackDescriptor({
    dedupScope: owner,
    digests: Buffer.concat(chunks.map((chunk) => digestOf(chunk))),
    lengths: chunks.map((chunk) => chunk.length),
    salt: owner === publicScope ? undefined : new Uint8Array(256).fill(0x5a),
  });
}

const project = dedupScope('project:p1');
const uniform = packOf(publicScope, [new Uint8Array(65536).fill(1), Buffer.from('quarry')]);
const table = packOf(project, [new Uint8Array(16384).fill(2), new Uint8Array(16385).fill(3), Buffer.from('end')]);
const descriptorOf = (id: string): PackDescriptor => (id === uniform.id ? uniform : table);

function fixedManifest(): Manifest {
  const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
  builder.addZeros(131072);
  builder.addChunk(uniform.id, 0, 65536);
  builder.addChunk(uniform.id, 0, 65536);
  builder.addChunk(uniform.id, 1, 6);
  return builder.build();
}

function contentManifest(): Manifest {
  const builder = createManifestBuilder({ dedupScope: project, chunker: cdc64k });
  if (table.secret) builder.addSecret(table.id, table.secret);
  builder.addChunk(table.id, 1, 16385);
  builder.addChunk(uniform.id, 0, 65536);
  builder.addZeros(300000);
  builder.addChunk(table.id, 0, 16384);
  builder.addChunk(table.id, 2, 3);
  return builder.build({ hash: { algorithm: 'sha256', value: `${'00'.repeat(31)}ff` } });
}

function borrowingManifest(): Manifest {
  const key = {
    ref: imageRef('golden'),
    dedupScope: project,
    imageBytes: 32_772,
    hash: { algorithm: 'sha256', value: `${'00'.repeat(31)}ff` },
    secret: new Uint8Array(32).fill(0x77),
  } as const;
  const privateBase = { key, packs: new Set([table.id]) };
  const builder = createManifestBuilder({ dedupScope: dedupScope('project:p2'), chunker: cdc64k, privateBase });
  if (table.secret) builder.addSecret(table.id, table.secret);
  builder.addChunk(table.id, 0, 16384);
  builder.addChunk(uniform.id, 0, 65536);
  return builder.build();
}

/** RFC 8032, section 7.1, test 1. */
const seed = Buffer.from('9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60', 'hex');
const pkcs8 = Buffer.concat([Buffer.from('302e020100300506032b657004220420', 'hex'), seed]);
const rfcKey = createPrivateKey({ key: pkcs8, format: 'der', type: 'pkcs8' });
const rfcSigner = {
  publicKey: Buffer.from('d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a', 'hex'),
  sign: async (bytes: Uint8Array): Promise<Uint8Array> => sign(null, bytes, rfcKey),
};

describe('FORMAT.md', () => {
  test('lists exactly the limits defined in the code, with the same values', () => {
    const section = page.slice(page.indexOf('## Limits'), page.indexOf('## IDs'));
    const rows = [...section.matchAll(/^\| `([A-Za-z]+)` \| (\d+) \|/gm)].map(([, name, value]) => [
      name,
      Number(value),
    ]);
    expect(Object.fromEntries(rows)).toEqual({ ...limits });
  });

  test('lists the parameters of both chunkers', () => {
    expect(page).toContain(`${fixed64k.minBytes} ${fixed64k.meanBytes} ${fixed64k.maxBytes}`);
    expect(page).toContain(`${cdc64k.minBytes} ${cdc64k.meanBytes} ${cdc64k.maxBytes}`);
    expect([cdc64k.minBytes, cdc64k.meanBytes, cdc64k.maxBytes]).toEqual([
      limits.cdcMinBytes,
      limits.cdcMeanBytes,
      limits.cdcMaxBytes,
    ]);
    expect(fixed64k.maxBytes).toBe(limits.fixedChunkBytes);
  });

  test('gives the correct digest for empty input', () => {
    expect(example('digest-empty')).toBe(digestHex(new Uint8Array(0)));
  });

  test('gives the correct gear table words and example chunk lengths', () => {
    const words = [...GEAR.subarray(0, 8), GEAR[255] ?? 0].map((word) => (word >>> 0).toString(16).padStart(8, '0'));
    expect(example('gear')).toBe(words.join(' '));
    const numbered = Array.from({ length: 32768 }, (_, i) => digestOf(new Uint8Array(Uint32Array.of(i).buffer)));
    const chunker = createChunker(cdc64k);
    const chunks = [...chunker.push(Buffer.concat(numbered)), ...chunker.end()];
    expect(example('cuts')).toBe(chunks.map((chunk) => chunk.length).join(' '));
  });

  test.for([
    ['pack-uniform', uniform],
    ['pack-table', table],
  ] as const)('gives the correct encoding for the %s example', ([name, pack]) => {
    expect(example(name)).toBe(wrapped(encodePackDescriptor(pack)));
    expect(decodePackDescriptor(exampleBytes(name), packId(example(`${name}-id`)))).toEqual(pack);
  });

  test('gives the correct secret, locator and proof for the private pack example', () => {
    const { id, secret } = table;
    if (!secret) throw new Error('expected the private pack to have a secret');
    expect(example('pack-table-secret')).toBe(wrapped(secret));
    expect(packLocator(exampleBytes('pack-table-secret'))).toBe(id);
    const peers = { requester: '12D3KooWA', server: '12D3KooWB' };
    expect(example('pack-proof')).toBe(wrapped(makePackProof(secret, peers)));
    expect(checkPackProof(exampleBytes('pack-proof'), secret, peers)).toBe(true);
  });

  test.for([
    ['manifest-fixed', fixedManifest()],
    ['manifest-content', contentManifest()],
    ['manifest-borrowing', borrowingManifest()],
  ] as const)('gives the correct encoding for the %s example', ([name, manifest]) => {
    expect(example(name)).toBe(wrapped(encodeManifest(manifest)));
    expect(example(`${name}-id`)).toBe(manifest.id);
    expect(decodeManifest(exampleBytes(name), manifest.id)).toEqual(manifest);
    expect(chunkNeeds(manifest, descriptorOf).size).toBe(manifest.packs.length);
    expect(page).toContain(`${manifest.imageBytes.toLocaleString('en')} bytes`);
  });

  test('gives an example image record with a valid signature', async () => {
    const manifest = fixedManifest();
    const record = await signImageRecord(
      {
        ref: imageRef('debian-13'),
        dedupScope: publicScope,
        imageBytes: manifest.imageBytes,
        hash: undefined,
        manifest: manifest.id,
        publishedAtMs: 1750000000000,
      },
      rfcSigner,
    );
    expect(example('record')).toBe(wrapped(encodeImageRecord(record)));
    verifyImageRecord(decodeImageRecord(exampleBytes('record')));
  });

  test('gives the correct encoding, locator, secret and proof for the example image key', async () => {
    const key = {
      ref: imageRef('debian-13'),
      imageBytes: 262_150,
      hash: { algorithm: 'sha256' as const, value: `${'00'.repeat(31)}ff` },
    };
    const secret = await deriveImageSecret(rfcSigner, key);
    expect(example('image-key')).toBe(wrapped(encodeImageKey(key)));
    expect(example('image-locator')).toBe(imageLocator(key));
    expect(example('image-secret')).toBe(wrapped(secret));
    expect(example('image-proof')).toBe(wrapped(makeImageProof(secret, '12D3KooWA', '12D3KooWB')));
  });

  test('gives an example tombstone that verifies only for its own image', async () => {
    const hash = { algorithm: 'sha256', value: 'ff'.padStart(64, '0') } as const;
    const key = { ref: imageRef('debian-13'), imageBytes: 262_150, hash };
    const { signed, author, deletedAtMs } = await signTombstone(key, 1_750_000_060_000, rfcSigner);
    expect(example('tombstone')).toBe(wrapped(signed));
    expect(openTombstone(signed, key)).toMatchObject({ author: new Uint8Array(author), deletedAtMs });
    expect(openTombstone(signed, { ...key, imageBytes: 1 })).toBeUndefined();
  });

  test("a tombstone's signature covers its kind", async () => {
    const key = { ref: imageRef('a'), imageBytes: 1, hash: { algorithm: 'sha256', value: 'f'.repeat(64) } } as const;
    const deleted = await signTombstone(key, 1, rfcSigner);
    const purged = await signTombstone(key, 1, rfcSigner, { isPurge: true });
    expect([deleted, purged].map(({ signed }) => openTombstone(signed, key)?.isPurge)).toEqual([false, true]);
    const withdrawn = await signTombstone(key, 1, rfcSigner, { isPublicOnly: true });
    expect(openTombstone(withdrawn.signed, key)).toMatchObject({ isPurge: false, isPublicOnly: true });
    const forged = Buffer.concat([purged.signed.subarray(0, -64), deleted.signed.subarray(-64)]);
    expect(openTombstone(forged, key)).toBeUndefined();
  });

  test('correctly states that digests, lengths and extents take at most 0.05% of the image size', () => {
    for (const [chunker, length] of [
      [fixed64k, 65536],
      [cdc64k, 75000],
    ] as const) {
      const builder = createManifestBuilder({ dedupScope: publicScope, chunker });
      let bytes = 0;
      for (let pack = 0; pack < 4; pack += 1) {
        const digests = Buffer.concat(Array.from({ length: 4096 }, (_, i) => digestOf(Buffer.from(`${pack} ${i}`))));
        const lengths = Array<number>(4096).fill(length);
        const descriptor = createPackDescriptor({ dedupScope: publicScope, digests, lengths });
        bytes += encodePackDescriptor(descriptor).length;
        for (let chunk = 0; chunk < 4096; chunk += 1) builder.addChunk(descriptor.id, chunk, length);
      }
      const manifest = builder.build();
      expect((bytes + encodeManifest(manifest).length) / manifest.imageBytes).toBeLessThan(0.0005);
    }
  });
});
