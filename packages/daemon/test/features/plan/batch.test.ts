import { describe, expect, test } from 'vitest';
import { pairUp, parseBatch, resolveBatch } from '../../../src/features/plan/batch.ts';
import { factsOf, image, node, seeder } from './support/sample-facts.ts';

describe('what is typed', () => {
  test('one image goes to many hosts, many images to one, and lists of one length go together', () => {
    const pairs = (images: string[], hosts: string[]): string[] =>
      pairUp(images, hosts).map((one) => `${one.image}@${one.host}`);
    expect(pairs(['i'], ['a', 'b'])).toEqual(['i@a', 'i@b']);
    expect(pairs(['i', 'j'], ['a'])).toEqual(['i@a', 'j@a']);
    expect(pairs(['i', 'j'], ['a', 'b'])).toEqual(['i@a', 'j@b']);
    expect(pairs(['i', 'j', 'k'], ['a', 'b'])).toEqual(['i@a', 'j@b', 'k@a']);
    expect(pairs(['i'], [])).toEqual([]);
  });

  test('a file has a line, or an entry of JSON, for each unshelve', () => {
    const expected = [
      { image: 'i', host: 'a', atMs: 0 },
      { image: 'j', host: 'b', atMs: 90_000 },
    ];
    expect(parseBatch('# monday\ni a\n\n j\tb 1.5min # later\r\n', 'f')).toEqual(expected);
    expect(parseBatch('[{"image":"i","host":"a"},{"image":"j","host":"b","at":"90s"}]', 'f')).toEqual(expected);
  });

  test.each([
    ['i a\nj', /f, line 2: .*IMAGE HOST/],
    ['i a 0s more', /line 1/],
    ['i a soon', /line 1: "soon" is not a time/],
    ['[{"image":"i"}]', /entry 1/],
    ['[{"image":"i","host":"a","at":[]}]', /entry 1/],
    ['[nothing', /not valid JSON/],
  ])('%j is refused where it is wrong', (text, message) => {
    expect(() => parseBatch(text, 'f')).toThrow(message);
  });
});

describe('a host', () => {
  const members = [
    seeder(),
    node('12D3KooWabcdefgh1'),
    node('12D3KooWzzzzefgh1'),
    { ...node('x9'), host: 'vm', addresses: ['/dns4/compute-9/tcp/1', '/ip4/10.0.0.9/tcp/1'] },
  ];
  const facts = factsOf({ members, images: [image('i', [])] });
  const resolve = (host: string) => resolveBatch([{ image: 'i', host, atMs: 7 }], facts);

  test.each([
    ['12D3KooWabcdefgh1', 1],
    ['defgh1', 1],
    ['zefgh1', 2],
    ['x9', 3],
    ['vm', 3],
    ['vm.example.org', 3],
    ['vm:1', 3],
  ])('is named %s', (name, host) => {
    expect(resolve(name)).toEqual([{ image: 0, host, atMs: 7 }]);
  });

  test.each(['gh1', 'efgh1', 'seeder', 'store', 'compute-9', '10.0.0.9'])(
    'is not found by few letters, as a seeder, or by an address that it claims: %s',
    (name) => expect(() => resolve(name)).toThrow('unknown or ambiguous host'),
  );

  test('that is unknown is an error that lists the known hosts', () => {
    expect(() => resolve('compute-7')).toThrow(/compute-7.*: .*, vm$/);
    const batch = [{ image: 'i', host: 'compute-7', atMs: 0 }];
    expect(() => resolveBatch(batch, { ...facts, members: [seeder()] })).toThrow(/No host is connected/);
  });
});
