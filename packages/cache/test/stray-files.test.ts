import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { samplePack } from '@quarry/content/conformance';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { descriptorFile } from '../src/cache-directory.ts';
import { findStrayFiles } from '../src/verify-packs.ts';

let root: string;
let directory: { readonly packs: string; readonly stages: string };
const { id } = samplePack({ seed: 1 }).descriptor;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'quarry-strays-'));
  directory = { packs: join(root, 'packs'), stages: join(root, 'stages') };
  await mkdir(dirname(descriptorFile(directory.packs, id)), { recursive: true });
  await writeFile(descriptorFile(directory.packs, id), 'x');
});
afterEach(() => rm(root, { recursive: true, force: true }));

test('reports a file that belongs to an unknown pack as stray', async () => {
  const uses = {
    isPack: () => false,
    isStage: () => false,
    whileUnknown: (_: string, work: () => Promise<void>) => work(),
  };
  expect(await findStrayFiles(directory, uses)).toEqual([{ path: descriptorFile(directory.packs, id), pack: id }]);
});

test('does not report a file as stray if its pack is added again during the scan', async () => {
  let isKnown = false;
  const uses = {
    isPack: () => {
      const wasKnown = isKnown;
      isKnown = true; // the pack is added right after this check
      return wasKnown;
    },
    isStage: () => false,
    whileUnknown: async (_: string, work: () => Promise<void>) => {
      if (!isKnown) await work();
    },
  };
  expect(await findStrayFiles(directory, uses)).toEqual([]);
});
