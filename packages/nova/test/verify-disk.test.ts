// Invariant: a disk that the disk writer accepts has the right bytes, whatever went wrong while it was written. See
// test/integration/bad-blocks.test.ts for real devices.
import { once } from 'node:events';
import { closeSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestRangesSync, type DigestRanges } from '@quarry/content';
import { encodeDisk } from '@quarry/qcow2';
import { silentLogger } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { noise } from '../../image/test/support/any-image.ts';
import type { DiskWriter, NewDisk } from '../src/writer/disk-writer.ts';
import { writeDisk } from '../src/writer/write-disk.ts';
import { createWriterClient } from '../src/writer/writer-client.ts';
import { createWriterServer } from '../src/writer/writer-server.ts';
import { batchesOf, diskFileDeps, flatDiskOf, request, snapshot } from './support/nova-host.ts';

const CLUSTER = 65536;
/** The last cluster is partial. */
const raw = noise(11 * CLUSTER + 1536, 1);
const data = Uint32Array.of(0, 1, 2, 5, 6, 9, 11);
const zeroed = Uint32Array.of(3, 10);
const overlay = { virtualBytes: raw.length, backingFile: '/base', data, zeroed };
const dataBytes = Buffer.concat(
  Array.from(data, (cluster) => raw.subarray(cluster * CLUSTER, (cluster + 1) * CLUSTER)),
);
const { head, fileBytes } = encodeDisk(overlay);
const expected = Buffer.concat([...head, dataBytes], fileBytes);
const dataFrom = fileBytes - data.length * CLUSTER;

/** Starts the real server and client, with a minimal disk writer that only writes the disk. */
async function start() {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-verify-'));
  const [path, socketPath] = [join(directory, 'disk'), join(directory, 'socket')];
  const state = { readBytes: 0, reread: [] as number[][], beforeRead: (): void => {} };
  const digestRanges: DigestRanges = async (ranges) => {
    state.beforeRead();
    for (const { length } of ranges) state.readBytes += length;
    return digestRangesSync(ranges);
  };
  const deps = { ...diskFileDeps, compute: { ...diskFileDeps.compute, digestRanges } };
  const place: DiskWriter['place'] = async ({ disk }) =>
    void (disk && (await writeDisk(deps, { ...overlay, path }, disk, {})));
  const server = createWriterServer({ place } as DiskWriter, silentLogger);
  await once(server.listen(socketPath), 'listening');
  onTestFinished(() => server[Symbol.asyncDispose]().then(() => rm(directory, { recursive: true })));
  return {
    path,
    state,
    write: async (changes: Partial<NewDisk> = {}): Promise<void> => {
      rmSync(path, { force: true });
      Object.assign(state, { readBytes: 0, reread: [] });
      const flat = flatDiskOf(raw);
      const reread: NewDisk['reread'] = (clusters) => {
        state.reread.push([...clusters]);
        return flat.reread(clusters);
      };
      const disk = { ...flat, data, zeroed, batches: batchesOf(dataBytes), reread, ...changes };
      const file = { image: snapshot, request, name: 'a', isLazy: false, rawBytes: raw.length };
      await createWriterClient({ socketPath }).place({ ...file, disk });
    },
  };
}

function damage(path: string, position: number): void {
  const fd = openSync(path, 'r+');
  writeSync(fd, Uint8Array.of(~(expected[position] ?? 0)), 0, 1, position);
  closeSync(fd);
}

test('reads every byte of a correct disk exactly once', async () => {
  const { path, state, write } = await start();
  await write();
  expect(readFileSync(path).equals(expected)).toBe(true);
  expect(state).toMatchObject({ readBytes: fileBytes, reread: [] });
});

test('repairs wrong bytes in the header, the tables, the data and the padding', async () => {
  const { path, state, write } = await start();
  const anyPositions = fc.array(fc.integer({ min: 0, max: fileBytes - 1 }), { minLength: 1, maxLength: 6 });
  const property = fc.asyncProperty(anyPositions, async (positions) => {
    state.beforeRead = () => {
      if (state.readBytes === 0) for (const position of positions) damage(path, position);
    };
    await write();
    expect(readFileSync(path).equals(expected)).toBe(true);
    const inData = positions.filter((position) => position < dataFrom + dataBytes.length);
    const wrong = data.filter((_, i) => inData.some((position) => Math.floor((position - dataFrom) / CLUSTER) === i));
    expect(state.reread).toEqual(wrong.length > 0 ? [[...wrong]] : []);
  });
  const edges = [0, dataFrom - 1, dataFrom, dataFrom + dataBytes.length - 1, fileBytes - 1];
  await fc.assert(property, { numRuns: propertyRuns(20), examples: edges.map((position) => [[position]]) });
});

test('requests a cluster again if its source was wrong twice', async () => {
  const { path, write } = await start();
  const requested: number[][] = [];
  const reread: NewDisk['reread'] = (clusters) => {
    requested.push([...clusters]);
    const source = requested.length === 1 ? Buffer.from(raw).fill(1, 9 * CLUSTER, 9 * CLUSTER + 4) : raw;
    return flatDiskOf(source).reread(clusters);
  };
  await write({ batches: batchesOf(Buffer.from(dataBytes).fill(0, 4 * CLUSTER)), reread });
  expect(requested).toEqual([[6, 9, 11], [9]]);
  expect(readFileSync(path).equals(expected)).toBe(true);
});

test.for([
  ['header', 0],
  ['data', dataFrom],
] as const)('fails if the %s is wrong after every repair', async ([, position]) => {
  const { path, state, write } = await start();
  state.beforeRead = () => damage(path, position);
  await expect(write()).rejects.toMatchObject({
    code: 'WRITER_FAILED',
    message: expect.stringContaining('still differs'),
  });
});

test('rejects with the error of a source that cannot repair a cluster', async () => {
  const { write } = await start();
  const reread = (): never => {
    throw new Error('no host has the chunk');
  };
  await expect(write({ batches: batchesOf(Buffer.alloc(dataBytes.length)), reread })).rejects.toThrow('no host has');
});
