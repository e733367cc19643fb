import { describe, expect, it } from 'vitest';
import { endToEndHeaders, findHeader } from '../src/headers.ts';

describe('endToEndHeaders', () => {
  it('preserves header order, case and duplicates', () => {
    const raw = ['X-b', '1', 'x-A', '2', 'X-B', '3', 'Set-Cookie', 'a', 'Set-Cookie', 'b'];
    expect(endToEndHeaders(raw)).toEqual(raw);
  });

  it('removes hop-by-hop headers, including those listed in the Connection header', () => {
    const raw = ['Host', 'g', 'Connection', 'keep-alive, X-Hop', 'x-hop', '1', 'Keep-Alive', 't', 'TE', 'trailers'];
    const more = ['Transfer-Encoding', 'chunked', 'Upgrade', 'h2c', 'Proxy-Connection', 'close', 'Trailer', 'x'];
    expect(endToEndHeaders([...raw, ...more])).toEqual(['Host', 'g']);
  });

  it('keeps Content-Length and Host even if the Connection header lists them', () => {
    const raw = ['Connection', 'content-length, host', 'Content-Length', '5', 'Host', 'g'];
    expect(endToEndHeaders(raw)).toEqual(['Content-Length', '5', 'Host', 'g']);
  });

  it('removes the headers that the caller excludes', () => {
    expect(endToEndHeaders(['Range', 'bytes=0-', 'Accept', '*/*'], ['range'])).toEqual(['Accept', '*/*']);
  });
});

describe('findHeader', () => {
  it('returns the first header with a matching name, ignoring case', () => {
    expect(findHeader(['X-A', '1', 'x-a', '2'], 'x-a')).toBe('1');
    expect(findHeader(['X-A', '1'], 'x-b')).toBeUndefined();
  });
});
