import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { dedupScope, idBytes, imageRef, manifestId, manifestIdFrom, packId, packIdFrom } from '../src/ids.ts';
import { errorCodeOf } from './hostile.ts';

describe('pack and manifest IDs', () => {
  test('round-trips an ID between text and bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 32, maxLength: 32 }), (bytes) => {
        expect(Buffer.compare(idBytes(packIdFrom(bytes)), bytes)).toBe(0);
        expect(manifestId(manifestIdFrom(bytes))).toBe(packId(packIdFrom(bytes)));
      }),
    );
  });

  test.for(['', 'ab', 'AB'.repeat(32), 'g'.repeat(64), `${'a'.repeat(64)}\n`, 'a'.repeat(65)])(
    'rejects %j as an ID',
    (text) => {
      expect(errorCodeOf(() => packId(text))).toBe('CONTENT_BAD_NAME');
      expect(errorCodeOf(() => manifestId(text))).toBe('CONTENT_BAD_NAME');
    },
  );

  test('rejects a binary ID that is not 32 bytes long', () => {
    expect(errorCodeOf(() => packIdFrom(new Uint8Array(31)))).toBe('CONTENT_BAD_NAME');
    expect(errorCodeOf(() => manifestIdFrom(new Uint8Array(33)))).toBe('CONTENT_BAD_NAME');
  });
});

describe('dedupScope', () => {
  test.for(['public', 'project:a', `project:${'x'.repeat(80)}`, 'project:0b-_A'])(
    'accepts %s as a dedup scope',
    (text) => {
      expect(dedupScope(text)).toBe(text);
    },
  );

  test.for([
    '',
    'Public',
    'project:',
    `project:${'x'.repeat(81)}`,
    'project:a/b',
    'project:ä',
    'project:a\n',
    'other:a',
  ])('rejects %j as a dedup scope', (text) => {
    expect(errorCodeOf(() => dedupScope(text))).toBe('CONTENT_BAD_NAME');
  });
});

describe('imageRef', () => {
  test.for(['a', 'debian-13.qcow2', '日本語', '../../etc/passwd', 'x'.repeat(255), '\ufeffa'])(
    'accepts %j as an image reference',
    (text) => {
      expect(imageRef(text)).toBe(text);
    },
  );

  test.for(['', 'x'.repeat(256), 'ä'.repeat(128), 'a\0', 'a\nb', 'a\x7f', '\ud800'])(
    'rejects %j as an image reference',
    (text) => {
      expect(errorCodeOf(() => imageRef(text))).toBe('CONTENT_BAD_NAME');
    },
  );

  test('truncates an invalid image reference in the error message', () => {
    expect(() => imageRef('x'.repeat(10_000))).toThrow(/^.{1,250}$/);
  });
});
