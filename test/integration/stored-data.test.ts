// Opens the frozen data directories of earlier releases. See test/stored-data/README.md.
import { execFileSync } from 'node:child_process';
import { globSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createCluster } from '@quarry/rig';
import { silentLogger } from '@quarry/runtime';
import { expect, expectTypeOf, onTestFinished, test } from 'vitest';
import type { ServedImage, PurgeReport } from '../../packages/daemon/src/common/call-types.ts';
import { openAllowanceFile } from '../../packages/daemon/src/features/watch/allowance-file.ts';
import { WRITTEN_AT_MS } from '../stored-data/commands.ts';
import { IMAGES } from '../stored-data/images.ts';
import { listFields } from '../stored-data/json-fields.ts';
import { readBack } from '../stored-data/read-back.ts';
import { runScenario } from '../stored-data/scenario.ts';

const FROZEN = join(import.meta.dirname, '../stored-data');
const commits = globSync('*/data.tar.gz', { cwd: FROZEN }).map(dirname);

async function createRoot(): Promise<string> {
  const root = await mkdtemp(join(tmpdir(), 'quarry-stored-'));
  onTestFinished(() => rm(root, { recursive: true, force: true }));
  return root;
}

test('the first release of each format has frozen data', () => {
  expect(commits).toEqual(expect.arrayContaining(['8abc4b677', '3d7fe269a', 'a02695764']));
});

async function unpack(commit: string): Promise<string> {
  const root = await createRoot();
  execFileSync('tar', ['--no-same-owner', '-xzf', join(FROZEN, commit, 'data.tar.gz'), '-C', root]);
  return root;
}

test("a seeder's counts of background reads, which no command shows, open whole", async () => {
  const path = join(await unpack('a02695764'), 'controller/watch/background-reads.jsonl');
  const { allowances } = await openAllowanceFile({ logger: silentLogger }, path);
  for (const { id } of [IMAGES.base, IMAGES.retired, IMAGES.purged])
    expect(allowances.state()).toContainEqual(expect.objectContaining({ ref: id, public: 2 }));
});

test.for(commits)('a seeder and a node open the data directories of commit %s whole', async (commit) => {
  const root = await unpack(commit);
  const contents = JSON.parse(await readFile(join(FROZEN, commit, 'contents.json'), 'utf8'));
  // Objects can gain fields, but lists must have exactly the same items.
  expect(await readBack(root, { daemons: 'in-process' })).toMatchObject(contents);
});

test('no field in the --json output of a release has been removed, renamed or retyped', async () => {
  await using cluster = await createCluster({ daemons: 'in-process', wallMs: WRITTEN_AT_MS });
  const current = new Set(listFields(await runScenario(cluster)));
  const lists = await Promise.all(globSync(`${FROZEN}/*/fields.txt`).map((path) => readFile(path, 'utf8')));
  const released = lists.flatMap((text) => text.trimEnd().split('\n'));
  expect(released).toEqual(
    expect.arrayContaining([
      'an error: .error.code string',
      'scan: .images[].isTruncated boolean',
      'shelved: .snapshots[].image string',
      'shelved: .snapshots[].unready.reason string',
      'status: .nodeId string',
    ]),
  );
  expect(released.filter((field) => !current.has(field))).toEqual([]);
  // The scenario does not produce these fields, so the type check guards them.
  expectTypeOf<PurgeReport['clusterWideCount']>().toEqualTypeOf<number>();
  expectTypeOf<ServedImage['nameConflicts']>().toEqualTypeOf<number | undefined>();
});
