import type { SkippedItem } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { originDefaults } from '../src/index.ts';
import type { GlanceListing } from '../src/index.ts';
import { glanceId, glanceMetadata } from './support/glance-like.ts';
import { BYTES, ID, REF, SECRET, failureOf, originAt, withMetadata } from './support/glance-subject.ts';
import { startHttpServer } from './support/http-server.ts';

describe('Glance image metadata', () => {
  test.for([
    ['queued', 'ORIGIN_NO_DATA'],
    ['saving', 'ORIGIN_NO_DATA'],
    ['importing', 'ORIGIN_NO_DATA'],
    ['killed', 'ORIGIN_NO_DATA'],
    ['deactivated', 'ORIGIN_FORBIDDEN'],
    ['deleted', 'ORIGIN_GONE'],
    ['pending_delete', 'ORIGIN_GONE'],
  ] as const)('rejects an image in status %s with %s', async ([status, code]) => {
    const { origin } = await withMetadata({ ...glanceMetadata(ID, BYTES), status, size: null });
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code });
  });

  test.for([
    ['sha512', 128, 'sha512'],
    ['sha384', 96, 'sha384'],
    ['sha256', 64, 'sha256'],
    ['blake2b', 128, 'blake2b512'],
  ] as const)('includes a %s hash in the image and its version', async ([os_hash_algo, digits, algorithm]) => {
    const { origin } = await withMetadata({
      ...glanceMetadata(ID, BYTES),
      os_hash_algo,
      os_hash_value: 'AB'.repeat(digits / 2),
    });
    const image = await origin.describe(REF);
    expect(image.hash).toEqual({ algorithm, value: 'ab'.repeat(digits / 2) });
    expect(image.version).toContain(image.hash?.value);
  });

  test.for([
    [null, null],
    ['md5', 'ab'.repeat(16)],
    ['sha512', 'ab'.repeat(16)],
    ['sha512', 'xy'.repeat(64)],
    ['constructor', 'ab'.repeat(64)],
  ])(
    'treats an unsupported or malformed hash (%s) as missing, and derives the version from the creation time',
    async ([algorithm, value]) => {
      const metadata = { ...glanceMetadata(ID, BYTES), os_hash_algo: algorithm, os_hash_value: value };
      const { origin } = await withMetadata(metadata);
      const image = await origin.describe(REF);
      expect(image).toMatchObject({ hash: undefined, imageBytes: BYTES.length, format: 'qcow2', name: 'vm-shelved' });
      const later = await withMetadata({ ...metadata, created_at: '2026-12-01T00:00:00Z' });
      expect((await later.origin.describe(REF)).version).not.toBe(image.version);
    },
  );

  test('uses the ID as the name of an image that has no name', async () => {
    const { origin } = await withMetadata({ ...glanceMetadata(ID, BYTES), name: null });
    expect((await origin.describe(REF)).name).toBe(ID);
  });

  test.for([
    ['that describes a different image', { ...glanceMetadata(glanceId(2), BYTES) }],
    ['without an ID', { status: 'active' }],
    ['without a status', { id: ID }],
    ['that is active and has no size', { id: ID, status: 'active' }],
    ['with a fractional size', { id: ID, status: 'active', size: 0.5 }],
    ['with a negative size', { id: ID, status: 'active', size: -1 }],
    ['that is an array', []],
    ['that is null', null],
  ] as const)('rejects metadata %s', async ([, metadata]) => {
    const { origin } = await withMetadata(metadata as object);
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  });

  test.for([
    ['an HTML page', '<html>'],
    ['too large', `[${'0,'.repeat(originDefaults.maxMetadataBytes / 2)}0]`],
  ] as const)('rejects a metadata response that is %s', async ([, body]) => {
    const { origin } = originAt(await startHttpServer((_, response) => response.end(body)));
    expect(await failureOf(origin.describe(REF))).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
  });
});

describe('Glance image list', () => {
  test('follows pagination markers and skips images that are not active', async () => {
    const pages: Record<string, unknown>[] = [
      { images: [glanceMetadata(glanceId(1), BYTES), glanceMetadata(glanceId(2), BYTES)], next: `/v2/images?marker=2` },
      {
        images: [{ ...glanceMetadata(glanceId(3), BYTES), status: 'queued', size: null }],
        next: '/v2/images?marker=3',
      },
      { images: [glanceMetadata(glanceId(4), BYTES)], next: '/v2/images?marker=4' },
      { images: [] },
      { images: [] },
    ];
    const { origin, server } = originAt(
      await startHttpServer((_, response) => response.end(JSON.stringify(pages.shift()))),
    );
    const refs: string[] = [];
    for await (const { ref } of origin.list()) refs.push(ref);
    expect(refs).toEqual([glanceId(1), glanceId(2), glanceId(4)]);
    const markers = server.requests.map(({ url }) => /marker=(.*)/.exec(url ?? '')?.[1]);
    expect(markers).toEqual([undefined, '2', '3', '4', undefined]);
    for (const { headers } of server.requests) expect(headers['x-auth-token']).toBe(SECRET);
  });

  test('skips and reports images with unusable metadata, and continues listing', async () => {
    const good = [1, 2].map((n) => glanceMetadata(glanceId(n), BYTES));
    const images = [
      good[0],
      { ...glanceMetadata(glanceId(3), BYTES), name: 'no-size', size: null },
      { ...glanceMetadata(glanceId(4), BYTES), name: 'odd-owner', visibility: 'private', owner: 'team@example.org' },
      { name: 'no-id' },
      null,
      good[1],
    ];
    const { origin } = originAt(
      await startHttpServer(({ url }, response) =>
        response.end(JSON.stringify({ images: url?.includes('os_hidden') ? [] : images })),
      ),
    );
    const [refs, skipped]: [string[], string[]] = [[], []];
    const onSkipped = ({ name, reason }: SkippedItem): void => void skipped.push(`${name}: ${reason}`);
    for await (const { ref } of origin.list({ onSkipped })) refs.push(ref);
    expect(refs).toEqual([glanceId(1), glanceId(2)]);
    expect(skipped).toHaveLength(4);
    expect(skipped[0]).toBe('no-size: its status is active, but its size is null');
    expect(skipped[1]).toContain('odd-owner: its owner "team@example.org" is not a project ID');
    const listed: GlanceListing[] = [];
    for await (const entry of origin.listMetadata({ changedSinceMs: 0 })) listed.push(entry);
    expect(listed.map(({ metadata }) => metadata.ref)).toEqual([1, 3, 4, 2].map(glanceId));
    expect(listed.map(({ image }) => image?.ref)).toEqual([glanceId(1), undefined, undefined, glanceId(2)]);
  });

  test.for(['//elsewhere/', '/v2/tasks?', '/v2/images/../../x?'])(
    'does not follow a next-page link to %s',
    async (next) => {
      const page = { images: [glanceMetadata(ID, BYTES)], next };
      const { origin, server } = originAt(await startHttpServer((_, response) => response.end(JSON.stringify(page))));
      const listing = (async () => {
        for await (const _ of origin.list());
      })();
      expect(await failureOf(listing)).toMatchObject({ code: 'ORIGIN_BAD_RESPONSE' });
      expect(server.requests).toHaveLength(1);
    },
  );
});
