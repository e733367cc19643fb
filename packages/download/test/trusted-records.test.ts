// A host trusts a manifest only if a trusted seeder signed it for exactly the size and hash that the origin reports.
import { signImageRecord } from '@quarry/content';
import type { ImageHash } from '@quarry/content';
import { expect, test } from 'vitest';
import { diskImage } from '../../image/test/support/any-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { collect } from '../../image/test/support/streams.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { opened, originWith, targetOf } from './support/open-images.ts';

const inOrigin = diskImage(2, 1);
/**
 * The content that the manifest describes. It differs from the origin's content, so the downloaded bytes show which
 * source the host trusted.
 */
const described = diskImage(2, 2);
const target = targetOf(inOrigin);

const statements = {
  'this size and hash': {},
  'another size': { imageBytes: inOrigin.length + 512 },
  'another hash': { hash: targetOf(described).hash },
  'another algorithm': { hash: { algorithm: 'sha256', value: target.hash.value.slice(0, 64) } as ImageHash },
  'no hash': { hash: undefined },
};
const signers = ['a trusted seeder', 'the host itself', 'another host', 'a forger'] as const;
const cases = signers.flatMap((signer) =>
  Object.entries(statements).flatMap(([statement, fields]) =>
    ['this host', 'a peer'].map((place) => ({ signer, statement, fields, place })),
  ),
);

test.for(cases)(
  'uses only trusted, matching records (signed by $signer for $statement, stored on $place)',
  async ({ signer, statement, fields, place }) => {
    const seeder = createTestNode();
    const peer = createTestNode();
    const host = connect(createTestNode(), [seeder], [peer]);
    const holder = place === 'a peer' ? peer : host;
    const { manifest } = await ingestBytes(holder, described);
    const keys = {
      'a trusted seeder': seeder.signer,
      'the host itself': host.signer,
      'another host': peer.signer,
      'a forger': { ...peer.signer, publicKey: seeder.signer.publicKey },
    };
    const { ref, dedupScope, imageBytes, hash } = target;
    const stated = { ref, dedupScope, imageBytes, hash, manifest: manifest.id, ...fields };
    const publishedAtMs = holder.clock.wallMs() + 1;
    await holder.catalog.putRecord(await signImageRecord({ ...stated, publishedAtMs }, keys[signer]));

    const isTrustedHost = signer === 'a trusted seeder' && statement === 'this size and hash';
    const download = await opened(host, target, { origin: originWith(inOrigin) });
    const bytes = await collect(download.bytes);
    expect(download.isSigned).toBe(isTrustedHost);
    expect(bytes.equals(isTrustedHost ? described : inOrigin)).toBe(true);
  },
);
