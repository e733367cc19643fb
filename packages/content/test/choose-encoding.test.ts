import { describe, expect, test } from 'vitest';
import { chooseEncoding, TYPICAL_RATIO, TYPICAL_SPEEDS, UNKNOWN_LINK_BYTES_PER_SECOND } from '../src/piece-encoding.ts';

const GBIT = 1e9 / 8;
const here = { cores: 2, ...TYPICAL_SPEEDS, ratio: TYPICAL_RATIO };

describe('what an ingest keeps pieces as', () => {
  test.each([
    [0.1, 'zstd'],
    [1, 'zstd'],
    [2.5, 'zstd'],
    [5, 'off'],
    [10, 'off'],
    [25, 'off'],
  ])('over a link of %d Gbit/s is %s', (gbits, encoding) => {
    expect(chooseEncoding({ ...here, linkBytesPerSecond: gbits * GBIT }).encoding).toBe(encoding);
  });

  test('follows from both times, and says them', () => {
    const chosen = chooseEncoding({ ...here, ratio: 0.5, decodeBytesPerSecond: 500e6, linkBytesPerSecond: 100e6 });
    expect(chosen.encoding).toBe('zstd');
    expect(chosen.why).toBe('1 GB takes 7.00 s with compression and 10.00 s without it');
  });

  test('is plain where pieces hardly get smaller, where decoding is slow, and where the link is not known', () => {
    expect(chooseEncoding({ ...here, ratio: 0.95, linkBytesPerSecond: GBIT }).encoding).toBe('off');
    expect(chooseEncoding({ ...here, decodeBytesPerSecond: 100e6, linkBytesPerSecond: GBIT }).encoding).toBe('off');
    expect(chooseEncoding({ ...here, linkBytesPerSecond: UNKNOWN_LINK_BYTES_PER_SECOND }).encoding).toBe('off');
  });

  test('is plain where the link would wait for the encoder', () => {
    const slow = { ...here, cores: 1, encodeBytesPerSecond: 100e6, linkBytesPerSecond: GBIT };
    expect(chooseEncoding(slow)).toMatchObject({ encoding: 'off', why: expect.stringContaining('faster than') });
    expect(chooseEncoding({ ...slow, cores: 2 }).encoding).toBe('zstd');
  });
});
