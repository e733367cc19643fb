import { boundOf, expandScenario, loadScenario, scenarioNames } from '@quarry/scenario';
import { expect, test } from 'vitest';
import { boundFor, describeWorkload, downloadsOf, withFiles } from '../../src/workload.ts';
import { baseOf, chunksOf } from '../../src/source-images.ts';
import type { SourceImage } from '../../src/source-images.ts';

const CHUNK = 65_536;
/** Number of clusters in a qcow2 file that hold metadata rather than guest data. */
const TABLES = 5;

/** Returns the `--until disk` workload for a scenario. `change` modifies the properties of each image file. */
function workloadOf(name: string, change = (file: SourceImage): SourceImage => file): Parameters<typeof boundFor>[0] {
  const storm = expandScenario(loadScenario(name), { seed: 1, hosts: 6, scale: 1 / 64 });
  const files = storm.images.map(({ name, runs }, image) => {
    const baseImage = baseOf(storm, image);
    const raw = { name, path: name, sha512: '', sizeBytes: CHUNK * chunksOf(runs) };
    return change(baseImage === undefined ? raw : { ...raw, baseImage, sizeBytes: raw.sizeBytes + TABLES * CHUNK });
  });
  return { storm: withFiles(storm, files), images: { files, countWrongBytes: async () => 0 }, until: 'disk' };
}

test('makes hosts with empty caches download the base image, and counts it once in the unique bytes', () => {
  const workload = workloadOf('distinct-snapshots');
  expect(downloadsOf(workload)).toHaveLength(12);
  expect(describeWorkload(workload).join()).toContain('the hosts have no image data');
  expect(boundFor(workload, 'quarry').uniqueBytes).toBe(CHUNK * (231 + 6 * (26 + TABLES)));
});

test('downloads only the snapshots on hosts that already hold the base image', () => {
  const workload = workloadOf('warm-base');
  expect(downloadsOf(workload)).toEqual(workload.storm.unshelves);
  expect(describeWorkload(workload).join()).toContain('6 hosts have');
  expect(boundFor(workload, 'quarry').uniqueBytes).toBe(CHUNK * 6 * (26 + TABLES));
});

test('counts only base image blocks that no replica includes as unique bytes if the snapshots were shelved', () => {
  expect(boundFor(workloadOf('shelved'), 'quarry').uniqueBytes).toBe(CHUNK * (256 - Math.round(0.88 * 256)));
});

test('lowers the time bound for compressible images without changing the unique bytes', () => {
  const plain = boundFor(workloadOf('same-image'), 'quarry');
  const compress = (file: SourceImage): SourceImage => ({
    ...file,
    count: { own: file.sizeBytes / CHUNK, compressedBytes: file.sizeBytes / 4, shared: [] },
  });
  const compressed = boundFor(workloadOf('same-image', compress), 'quarry');
  expect(compressed.uniqueBytes).toBe(plain.uniqueBytes);
  expect(compressed.boundMs).toBeCloseTo(plain.boundMs / 4);
});

test('gives direct Glance downloads a shorter time bound, because the origin rate limit does not apply to them', () => {
  const workload = workloadOf('budget');
  expect(boundFor(workload, 'direct').boundMs).toBeLessThan(boundFor(workload, 'quarry').boundMs);
});

test.each(scenarioNames().map(({ name }) => name))(
  'requires at least as many unique bytes for disks as for images in scenario %s',
  (name) => {
    const workload = workloadOf(name);
    expect(boundFor(workload, 'quarry').uniqueBytes).toBeGreaterThanOrEqual(boundOf(workload.storm).uniqueBytes);
  },
);
