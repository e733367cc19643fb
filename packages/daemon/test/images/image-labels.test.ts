import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { createLifecycle, createVirtualClock, silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { openImageLabels } from '../../src/images/image-names.ts';
import type { ImageLabels } from '../../src/images/image-names.ts';
import { loadConfig } from '../../src/load-config.ts';

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-labels-'));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

async function during(use: (labels: ImageLabels) => void): Promise<void> {
  const lifecycle = createLifecycle();
  const config = loadConfig({ flags: { 'node.dataDirectory': directory } });
  use(await openImageLabels({ config, clock: createVirtualClock(), logger: silentLogger }, lifecycle));
  await lifecycle.close();
}

test('image names survive a restart', async () => {
  await during((labels) => labels.note(imageRef('base'), { name: 'Base' }));
  await during((labels) => expect(labels.of(imageRef('base'))).toEqual({ name: 'Base' }));
});

test('an image is still marked as user-owned after a restart', async () => {
  await during((labels) => labels.note(imageRef('base'), { name: 'Base', isOfUser: true }));
  await during((labels) => expect(labels.of(imageRef('base')).isOfUser).toBe(true));
});

test('moves a corrupt image names file aside and starts without names', async () => {
  const path = join(directory, 'image-names.json');
  await writeFile(path, '[["base",7]]');
  await during((labels) => expect(labels.of(imageRef('base')).name).toBe('base'));
  expect(await readFile(`${path}.damaged`, 'utf8')).toBe('[["base",7]]');
});
