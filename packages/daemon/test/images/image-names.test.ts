import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import type { ImageRecord } from '@quarry/content';
import { sampleRecord } from '@quarry/content/conformance';
import { createMemoryImageCatalog } from '@quarry/content/memory';
import { createVirtualClock, silentLogger } from '@quarry/runtime';
import { expect, onTestFinished, test } from 'vitest';
import { createMemberReports } from '../../src/cluster/member-reports.ts';
import type { MemberReports } from '../../src/cluster/member-reports.ts';
import {
  createImageLabels,
  createImageNames,
  matchImages,
  nameInOrigin,
  parseImageHash,
} from '../../src/images/image-names.ts';
import type { ImageLabels, ImageNames } from '../../src/images/image-names.ts';
import { openDirectory } from '../../src/node/image-sources.ts';
import { memberOf } from '../support/member.ts';

const DEBIAN = '0a770000-0000-4000-8000-000000000001';
const OTHER_DEBIAN = '0a77ffff-0000-4000-8000-000000000002';
const UBUNTU = '6f1c0000-0000-4000-8000-000000000003';
const SEEDER = '12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp';
const signal = new AbortController().signal;

interface Host {
  readonly records: readonly ImageRecord[];
  readonly labels: ImageLabels;
  readonly memberReports: MemberReports;
  readonly names: ImageNames;
}

/** Creates a host with `images`, which maps IDs to names. The host queries `seeder` for images it does not know. */
async function host(images: Readonly<Record<string, string>>, seeder?: Host): Promise<Host> {
  const clock = createVirtualClock();
  const catalog = createMemoryImageCatalog();
  const labels = createImageLabels();
  const memberReports = createMemberReports({ clock, trusts: () => false });
  const records = Object.keys(images).map((ref) => sampleRecord({ ref }));
  for (const record of records) {
    await catalog.putRecord(record);
    labels.note(record.ref, { name: images[record.ref] ?? '' });
  }
  const listRecords = async (): Promise<readonly ImageRecord[]> => seeder?.records ?? [];
  const names = createImageNames({
    catalog,
    labels,
    memberReports,
    clock,
    logger: silentLogger,
    trustsPeer: (peer) => peer === SEEDER,
    swarm: {
      members: () => (seeder ? [memberOf(SEEDER, '', 'seeder')] : []),
      requestReport: async (_, view, query) =>
        await seeder?.memberReports.answer(view, query, { peer: 'node', signal }),
      findRecords: async (ref) => (await listRecords()).filter((record) => record.ref === ref),
      listRecords,
    },
  });
  return { records, labels, memberReports, names };
}

test('finds an image by name, ID or ID prefix', async () => {
  const { names } = await host({ [DEBIAN]: 'debian-12', [UBUNTU]: 'ubuntu', 'disk.img': 'disk.img' });
  expect(await names.find('debian-12', {})).toBe(DEBIAN);
  expect(await names.find(DEBIAN, {})).toBe(DEBIAN);
  expect(await names.find('6f1c', {})).toBe(UBUNTU);
  expect(await names.find('disk', {})).toBe('disk.img');
});

test('rejects an ambiguous image name, and lists the matches with ID, name and size', async () => {
  const { names } = await host({ [DEBIAN]: 'debian-12', [OTHER_DEBIAN]: 'debian-12' });
  for (const text of ['debian-12', '0a77']) {
    const error: unknown = await names.find(text, {}).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: 'DAEMON_IMAGE_AMBIGUOUS' });
    expect((error as { details: { lines: string[] } }).details.lines.join('\n')).toMatch(
      new RegExp(`${DEBIAN}  debian-12  .* [KM]iB\n.*${OTHER_DEBIAN}`),
    );
  }
  expect(await names.find('0a770', {})).toBe(DEBIAN);
});

test('a node learns the names of public images from a trusted seeder', async () => {
  const seeder = await host({ [DEBIAN]: 'debian-12' });
  const node = await host({}, seeder);
  expect(await node.names.find('debian-12', { isLocal: true })).toBe('debian-12');
  expect(await node.names.find('debian-12', {})).toBe(DEBIAN);
  expect(node.labels.of(imageRef(DEBIAN)).name).toBe('debian-12');
});

test('a user-owned image cannot be selected by name, on either a seeder or a node', async () => {
  const seeder = await host({ [DEBIAN]: 'debian-12', [OTHER_DEBIAN]: '', [UBUNTU]: '' });
  seeder.labels.note(imageRef(OTHER_DEBIAN), { name: 'debian-12', isOfUser: true });
  seeder.labels.note(imageRef(UBUNTU), { name: 'ubuntu', isOfUser: true });
  for (const { names } of [seeder, await host({}, seeder)]) {
    expect(await names.find('debian-12', {})).toBe(DEBIAN);
    await expect(names.find('ubuntu', {})).rejects.toMatchObject({ details: { images: [{ image: UBUNTU }] } });
    expect(await names.find('6f1c', {})).toBe(UBUNTU);
  }
});

test('user-owned images do not evict the labels of other images', () => {
  const labels = createImageLabels([[DEBIAN, 'debian-12']]);
  for (let i = 0; i < 66_000; i++) labels.note(imageRef(`${i}`), { name: 'x', isOfUser: true });
  expect(labels.all()).toHaveLength(65_537);
  expect(labels.all()[0]).toEqual([DEBIAN, 'debian-12', false]);
});

test('returns an unknown image name unchanged, because Glance may know it', async () => {
  const { names } = await host({ [DEBIAN]: 'debian-12' });
  expect(await names.find('windows', {})).toBe('windows');
});

test('an exact ID takes precedence over a name, and a name over an ID prefix', () => {
  const images = [
    { image: 'a', name: 'b', imageBytes: 1 },
    { image: 'b', name: 'a', imageBytes: 1 },
    { image: 'abc', name: 'abd', imageBytes: 1 },
    { image: 'abde', name: 'x', imageBytes: 1 },
  ];
  const found = (text: string): readonly string[] => matchImages(text, images).map(({ image }) => image);
  expect([found('a'), found('abd'), found('ab'), found('q')]).toEqual([['a'], ['abc'], ['abc', 'abde'], []]);
});

test('a node learns all image names, even if they span several responses', async () => {
  const images = Array.from({ length: 2100 }, (_, i) => [crypto.randomUUID(), `${i}`.padEnd(255, '検')] as const);
  const node = await host({}, await host(Object.fromEntries(images)));
  await node.names.learn({});
  expect(node.labels.all()).toHaveLength(images.length);
});

test('finds a file in a directory origin by its name in either NFC or NFD form', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-names-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const origin = openDirectory(directory);
  onTestFinished(() => origin.close());
  const name = 'café.raw'.normalize('NFD');
  await writeFile(join(directory, name), 'a disk');
  for (const form of ['NFC', 'NFD']) expect(await nameInOrigin(origin, name.normalize(form), { signal })).toBe(name);
  expect(await nameInOrigin(origin, 'thé.raw', { signal })).toBe('thé.raw');
});

test.for(['', 'sha256', 'md5:00', `sha256:${'0'.repeat(63)}`, `sha256:${'g'.repeat(64)}`])(
  'rejects %j as an image hash',
  (text) => {
    expect(() => parseImageHash(text)).toThrow('invalid hash');
  },
);
