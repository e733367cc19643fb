import { describe, expect, test } from 'vitest';
import { matchHost, pairUp, parseBatch, resolveBatch } from '../../../src/features/plan/batch.ts';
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
    { ...node('x9'), host: 'vm', addresses: ['/dns4/compute-9/tcp/1'] },
  ];
  const named = (name: string, ...addresses: string[]): readonly number[] => matchHost({ name, addresses }, members);

  test('is named by its peer id, the end of it, an address, or what its name stands for', () => {
    expect(named('12D3KooWabcdefgh1')).toEqual([1]);
    expect(named('zzefgh1')).toEqual([2]);
    expect(named('compute-9')).toEqual([3]);
    expect(named('vm:1')).toEqual([3]);
    expect(named('host-9', '10.0.0.9', '10.0.0.2D3KooWzzzzefgh1')).toEqual([2]);
  });

  test('needs enough letters, can be ambiguous, and is never a seeder', () => {
    expect(named('gh1')).toEqual([]);
    expect(named('efgh1')).toEqual([]);
    expect(named('Wabcdefgh1'.slice(-6))).toEqual([1]);
    expect(named('zefgh1')).toEqual([2]);
    expect(named('seeder')).toEqual([]);
    expect(named('store')).toEqual([]);
  });

  test('that is unknown is an error that lists the known hosts', () => {
    const facts = factsOf({ members, images: [image('i', [])] });
    const batch = [{ image: 'i', host: 'compute-7', atMs: 0 }];
    expect(() => resolveBatch(batch, new Map(), facts)).toThrow(/compute-7.*: .*, vm$/);
    expect(() => resolveBatch(batch, new Map(), { ...facts, members: [seeder()] })).toThrow(/No host is connected/);
    expect(resolveBatch([{ image: 'i', host: 'x9', atMs: 7 }], new Map(), facts)).toEqual([
      { image: 0, host: 3, atMs: 7 },
    ]);
  });
});
