import { dedupScope, imageRef } from '@quarry/content';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { probeRange, type GlanceMetadata, type ImageDetails } from '../../src/glance/image-metadata.ts';
import { decideByProbe, decideRead, findRange, servedHead } from '../../src/read/decide-read.ts';

const metadata: GlanceMetadata = {
  ref: imageRef('7f2f0b1c-5d41-4f5c-9a51-0d9a6a9d1b2e'),
  dedupScope: dedupScope('project:alpha'),
  baseImage: undefined,
  instance: undefined,
  status: 'active',
  name: 'debian-12',
  imageBytes: 1000,
  hash: { algorithm: 'sha512', value: 'ab'.repeat(64) },
  checksum: '0123456789abcdef0123456789abcdef',
};
const plain = { range: undefined, hasContentRange: false, hasBody: false };
const details = (change: Partial<GlanceMetadata> = {}): ImageDetails => ({
  status: 200,
  metadata: { ...metadata, ...change },
});

describe('decideRead', () => {
  it('probes for authorization if the image has a size and hash and the request is ordinary', () => {
    const step = decideRead(plain, details(), 1);
    expect(step).toMatchObject({ kind: 'probe', range: { offset: 0, length: 1000, isWhole: true } });
    expect(step.kind === 'probe' && probeRange(step.image)).toBe('bytes=1000-');
  });

  it.each([
    ['Glance does not return the image metadata', plain, { status: 404, metadata: undefined }, 'not-shown'],
    ['the image is not active', plain, details({ status: 'deactivated' }), 'not-active'],
    [
      'the image is still queued',
      plain,
      details({ status: 'queued', imageBytes: undefined, hash: undefined }),
      'not-active',
    ],
    ['the image has no size', plain, details({ imageBytes: undefined }), 'no-data'],
    ['the image is empty', plain, details({ imageBytes: 0 }), 'no-data'],
    ['the image has no supported hash', plain, details({ hash: undefined }), 'no-hash'],
    ['the image is small', plain, details({ imageBytes: 99 }), 'small'],
    ['the request has a body', { ...plain, hasBody: true }, details(), 'has-body'],
    [
      'the request uses the legacy Content-Range header',
      { ...plain, hasContentRange: true },
      details(),
      'content-range',
    ],
    ['the request has two ranges', { ...plain, range: 'bytes=0-1,3-4' }, details(), 'odd-range'],
    ['the range starts past the end of the image', { ...plain, range: 'bytes=1000-' }, details(), 'odd-range'],
  ] as const)('forwards the download to Glance if %s', (_, request, what, reason) => {
    expect(decideRead(request, what, 100)).toEqual({ kind: 'pass', reason });
  });
});

describe('decideByProbe', () => {
  it('treats a 416 as authorized, a 401, 403 or 404 as denied, and other statuses as inconclusive', () => {
    expect(decideByProbe({ status: 416, header: () => undefined })).toEqual({ kind: 'allowed' });
    for (const status of [401, 403, 404])
      expect(decideByProbe({ status, header: () => undefined })).toEqual({ kind: 'refused' });
    for (const status of [200, 204, 206, 300, 400, 410, 500, 503])
      expect(decideByProbe({ status, header: () => undefined }).kind).toBe('pass');
  });
});

describe('findRange', () => {
  it.each([
    ['bytes=0-99', 0, 100],
    ['bytes=900-', 900, 100],
    ['bytes=900-5000', 900, 100],
    ['bytes=-100', 900, 100],
    ['bytes=-5000', 0, 1000],
    ['bytes=999-999', 999, 1],
  ])('resolves %s in a 1000-byte image to offset %i and length %i', (header, offset, length) => {
    expect(findRange(header, 1000)).toEqual({ offset, length, isWhole: false });
  });

  it.each([
    'bytes=5-4',
    'bytes=1000-',
    'bytes=-0',
    'bytes=-',
    'bytes=',
    'lines=0-1',
    'bytes = 0-1',
    'bytes=0-1,2-3',
    '',
  ])('leaves validation of the range %j to Glance', (header) => {
    expect(findRange(header, 1000)).toBeUndefined();
  });

  it('never returns a range that is empty or outside the image', async () => {
    const number = fc.oneof(fc.nat(2000).map(String), fc.constant(''), fc.bigInt({ min: 0n }).map(String));
    await fc.assert(
      fc.property(number, number, fc.integer({ min: 1, max: 1500 }), (first, last, imageBytes) => {
        const range = findRange(`bytes=${first}-${last}`, imageBytes);
        if (!range) return;
        expect(range.length).toBeGreaterThan(0);
        expect(range.offset).toBeGreaterThanOrEqual(0);
        expect(range.offset + range.length).toBeLessThanOrEqual(imageBytes);
      }),
    );
  });
});

describe('servedHead', () => {
  const headOf = (range: string | undefined, checksum = metadata.checksum): ReturnType<typeof servedHead> => {
    const step = decideRead({ ...plain, range }, details({ checksum }), 1);
    if (step.kind !== 'probe') throw new Error('not served');
    return servedHead(step, { requestId: 'req-1', date: new Date(0) });
  };

  it('builds the same headers as Glance for a full download', () => {
    expect(headOf(undefined)).toEqual({
      status: 200,
      message: 'OK',
      headers: [
        ['Content-Type', 'application/octet-stream'],
        ['Content-Md5', metadata.checksum],
        ['Content-Length', '1000'],
        ['X-Openstack-Request-Id', 'req-1'],
        ['Date', 'Thu, 01 Jan 1970 00:00:00 GMT'],
      ].flat(),
    });
  });

  it('includes Content-Range and the MD5 of the entire image in a partial response', () => {
    expect(headOf('bytes=10-19')).toMatchObject({
      status: 206,
      headers: [
        ['Content-Type', 'application/octet-stream'],
        ['Content-Range', 'bytes 10-19/1000'],
        ['Content-Md5', metadata.checksum],
        ['Content-Length', '10'],
        ['X-Openstack-Request-Id', 'req-1'],
        ['Date', 'Thu, 01 Jan 1970 00:00:00 GMT'],
      ].flat(),
    });
  });
});
