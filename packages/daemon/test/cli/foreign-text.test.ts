import { createVirtualClock } from '@quarry/runtime';
import { globMatcher } from '../../../seeder/src/watch-policy.ts';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { createTerminal, textTable } from '../../src/cli/terminal.ts';
import { matchImages } from '../../src/images/image-names.ts';

const controls = fc.constantFrom(
  ...Array.from('\0\u0007\b\t\n\r\u001b\u007f\u0085\u009b\u061c\u200f\u2028\u202e\u2066'),
);
const hostile = fc.string({ unit: fc.oneof(controls, fc.constantFrom(...Array.from('[2J"\\ a'))) });

function printed(name: string, isJson: boolean): string {
  let text = '';
  const screen = { write: (more: string) => (text += more) };
  const clock = createVirtualClock();
  const terminal = createTerminal({ out: screen, err: screen }, clock, { isJson });
  terminal.result([{ name }], (images) =>
    textTable(
      ['name'],
      images.map((image) => [`(${image.name})`]),
    ),
  );
  terminal.note(`skipped ${name}`);
  return text;
}

test('an image name cannot inject lines or control characters into the output, and JSON output preserves the name', async () => {
  await fc.assert(
    fc.property(hostile, (name) => {
      expect(printed(name, false)).toMatch(/^([ -~]+\n){3}$/);
      expect(printed(name, true)).toMatch(/^[ -~]+\n$/);
      expect(JSON.parse(printed(name, true))).toEqual([{ name }]);
    }),
  );
});

test('image names and glob patterns match regardless of their Unicode normalization form', async () => {
  const form = fc.constantFrom('NFC', 'NFD', 'NFKC', 'NFKD');
  const text = fc.string({ unit: fc.constantFrom(...Array.from('üéÅ한がﬁ²ệa.')), minLength: 1 });
  await fc.assert(
    fc.property(text, form, form, (name, cached, typed) => {
      const image = { image: 'id', name: name.normalize(cached) };
      expect(matchImages(name.normalize(typed), [image])).toEqual([image]);
      expect(globMatcher(`${name.normalize(typed)}-*`)(`${image.name}-1`)).toBe(true);
    }),
  );
});

test('a name matches all images that differ only in Unicode normalization, unless it is an exact file name', () => {
  const names = ['grün', 'grün'.normalize('NFD')];
  expect(
    matchImages(
      'grün',
      names.map((name, n) => ({ image: `id-${n}`, name })),
    ),
  ).toHaveLength(2);
  const files = names.map((name) => ({ image: name, name }));
  for (const file of files) expect(matchImages(file.name, files)).toEqual([file]);
});
