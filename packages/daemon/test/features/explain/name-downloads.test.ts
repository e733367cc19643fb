import { imageRef } from '@quarry/content';
import { expect, test } from 'vitest';
import { createImageLabels } from '../../../src/images/image-names.ts';
import { nameDownloads } from '../../../src/images/name-downloads.ts';

test('shortens and escapes names, learns public ones, and discards names that another host reports', async () => {
  const labels = createImageLabels([['long', `\u001b\u202e${'x'.repeat(255)}`]]);
  const names = { learn: async () => labels.note(imageRef('public'), { name: 'debian' }) };
  const downloads = ['long', 'public', 'private', ''].map((image) => ({ image, imageName: 'forged' }));
  const named = await nameDownloads({ labels, names }, downloads, { signal: new AbortController().signal });
  expect(named.map(({ imageName }) => imageName)).toEqual([
    `\\u001b\\u202e${'x'.repeat(51)}…`,
    'debian',
    undefined,
    undefined,
  ]);
});
