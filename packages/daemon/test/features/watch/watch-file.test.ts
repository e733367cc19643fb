import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { silentLogger } from '@quarry/runtime';
import { emptyState } from '@quarry/seeder';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createWatchFile } from '../../../src/features/watch/open-watcher.ts';

describe('watcher state file', () => {
  let directory: string;
  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'quarry-watch-file-'));
  });
  afterAll(() => rm(directory, { recursive: true }));

  test('holds the latest state after many concurrent saves', async () => {
    const path = join(directory, 'many', 'state.json');
    const file = createWatchFile({ logger: silentLogger }, path);
    let markMs = 0;
    const saves = Array.from({ length: 20 }, (_, i) => {
      markMs = i;
      return file.save(() => ({ ...emptyState, markMs }));
    });
    await Promise.all(saves);
    expect((await file.load()).markMs).toBe(19);
  });

  test('ignores a partial temporary file left by a killed process', async () => {
    const path = join(directory, 'killed.json');
    const file = createWatchFile({ logger: silentLogger }, path);
    await file.save(() => ({ ...emptyState, markMs: 7 }));
    await writeFile(`${path}.new`, '{"version":1,"ima');
    expect((await file.load()).markMs).toBe(7);
  });

  test('moves a corrupt state file aside and starts with an empty state', async () => {
    const path = join(directory, 'bad.json');
    await writeFile(path, 'rubbish');
    expect(await createWatchFile({ logger: silentLogger }, path).load()).toEqual(emptyState);
    expect(await readFile(`${path}.damaged`, 'utf8')).toBe('rubbish');
    expect(await readdir(directory)).not.toContain('bad.json');
  });
});
