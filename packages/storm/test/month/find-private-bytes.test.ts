import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { findPrivateBytes } from '../../src/month/find-private-bytes.ts';
import { baseContent, CLUSTER_BYTES, FIRST_GOLDEN, guestWrite } from '../../src/month/guest-disks.ts';

const living = guestWrite(1, 0).bytes;
const deleted = guestWrite(2, 0).bytes;
const BASE_FILE = `instances/_base/${'a'.repeat(40)}`;

/** Searches the given files for private data. The snapshot `living` still exists in Glance. */
async function search(files: Readonly<Record<string, Buffer>>) {
  const root = await mkdtemp(join(tmpdir(), 'quarry-private-'));
  onTestFinished(() => rm(root, { recursive: true }));
  for (const [name, bytes] of Object.entries({ 'glance/image': Buffer.concat([baseContent(0), living]), ...files })) {
    await mkdir(dirname(join(root, name)), { recursive: true });
    await writeFile(join(root, name), bytes);
  }
  const machines = ['a', 'b'].map((name) => ({
    directory: join(root, name),
    instancesPath: join(root, `${name}-instances`),
  }));
  return await findPrivateBytes(machines, join(root, 'glance'));
}

test("finds a deleted disk's data in any file and at any offset", async () => {
  const found = await search({ 'a/x/y/spool': Buffer.concat([Buffer.from('abc'), deleted]), 'b/1.pack': living });
  expect(found).toMatchObject({ leftBytes: deleted.length, livingBytes: living.length, sharedBytes: 0 });
  expect(found.files).toEqual([expect.stringMatching(/spool$/)]);
});

test("tolerates deleted data in a pack that holds an existing snapshot's data, but not just its base image's", async () => {
  const found = await search({
    'a/1.pack': Buffer.concat([deleted, living]),
    'a/2.pack': Buffer.concat([deleted, baseContent(0)]),
  });
  expect(found).toMatchObject({ leftBytes: deleted.length, sharedBytes: deleted.length });
});

test("finds a deleted golden image's data, unless an existing snapshot still uses its pack", async () => {
  const golden = baseContent(FIRST_GOLDEN);
  const goldenBytes = 32 * CLUSTER_BYTES;
  expect(await search({ 'a/1.pack': golden })).toMatchObject({ leftBytes: goldenBytes });
  const found = await search({ 'a/1.pack': golden, 'glance/borrower': golden.subarray(0, CLUSTER_BYTES) });
  expect(found).toMatchObject({ leftBytes: 0, sharedBytes: goldenBytes - CLUSTER_BYTES });
});

test('tolerates deleted data on a host whose base file still contains it, but not on other hosts', async () => {
  const { files } = await search({ [`a-${BASE_FILE}`]: deleted, 'a/1.pack': deleted, 'b/1.pack': deleted });
  expect(files).toEqual([expect.stringMatching(/b\/1.pack$/)]);
});
