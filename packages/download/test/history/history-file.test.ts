import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NO_BYTES } from '@quarry/content';
import { silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createHistoryWriter, readHistory } from '../../src/history/history-file.ts';

const common = { fetch: 'a', image: 'i', result: 'ok', durationMs: 1, bytesBySource: NO_BYTES, streams: 0 };
const entry = { ...common, waits: {}, parts: [], peers: [] };

test('migrates entries of the first format, and keeps unknown ones when it rewrites the file', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-history-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const path = join(directory, 'fetches.jsonl');
  const unknown = { version: 2, id: 'b' };
  const lines = [{ ...entry, trouble: 'isolated', beside: 2 }, unknown].map((line) => JSON.stringify(line));
  await writeFile(path, `${lines.join('\n')}\n{"fetch":"trunc`);
  const migrated = { ...entry, swarmProblem: 'isolated', overlappingDownloads: 2 };
  const history = await readHistory(path, silentLogger);
  expect(history).toEqual([migrated]);

  const writer = createHistoryWriter(path, () => history, silentLogger);
  for (const each of history) writer.add(each);
  await writer.close();
  const written = (await readFile(path, 'utf8')).trimEnd().split('\n');
  expect(written.map((line) => JSON.parse(line))).toEqual([unknown, migrated]);
});
