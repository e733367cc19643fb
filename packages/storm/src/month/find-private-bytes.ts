/**
 * Searches every file on every machine for the data of guests and golden images, without relying on Quarry's file
 * formats.
 */
import { hash } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { CLUSTER_BYTES, findMarks, MARKED_BYTES } from './guest-disks.ts';
import { listBaseFiles } from './nova-host.ts';

export interface PrivateBytes {
  /** Bytes of deleted images found in files that nothing uses any more, and the paths of those files. */
  readonly leftBytes: number;
  readonly files: readonly string[];
  /** Bytes of deleted images found in files that also hold a cluster of an existing image or a base file. */
  readonly sharedBytes: number;
  /**
   * Private bytes that also belong to an existing image or a base file. A non-zero count proves that the search works.
   */
  readonly livingBytes: number;
}

interface Content {
  readonly path: string;
  readonly marks: readonly string[];
  /** Digests of the file's guest-written clusters and qcow2 tables. */
  readonly clusters: readonly string[];
}

/** `storeDirectory` is the directory that holds Glance's images. */
export async function findPrivateBytes(
  machines: readonly { readonly directory: string; readonly instancesPath: string }[],
  storeDirectory: string,
): Promise<PrivateBytes> {
  const snapshots = await readPrivateFiles(storeDirectory);
  const contents = await Array.fromAsync(machines, async ({ directory, instancesPath }) => [
    ...(await readPrivateFiles(directory)),
    ...(await readPrivateFiles(instancesPath)),
  ]);
  // Hosts can hold different chunks of the same pack, but the pack's file name is the same everywhere.
  const byName = Map.groupBy(contents.flat(), ({ path }) => basename(path));
  const found = { leftBytes: 0, files: [] as string[], sharedBytes: 0, livingBytes: 0 };
  for (const [index, { instancesPath }] of machines.entries()) {
    const files = contents[index] ?? [];
    const basePaths = await listBaseFiles(instancesPath);
    const living = [...snapshots, ...files.filter(({ path }) => basePaths.includes(path))];
    const livingMarks = new Set(living.flatMap(({ marks }) => marks));
    const livingClusters = new Set(living.flatMap(({ clusters }) => clusters));
    for (const file of files) {
      const deletedBytes = MARKED_BYTES * file.marks.filter((mark) => !livingMarks.has(mark)).length;
      found.livingBytes += MARKED_BYTES * file.marks.length - deletedBytes;
      if (deletedBytes === 0) continue;
      const copies = byName.get(basename(file.path)) ?? [];
      if (copies.some(({ clusters }) => clusters.some((cluster) => livingClusters.has(cluster)))) {
        found.sharedBytes += deletedBytes;
        continue;
      }
      found.leftBytes += deletedBytes;
      found.files.push(file.path);
    }
  }
  return found;
}

/** Recursively finds the files under a directory that contain guest data. */
async function readPrivateFiles(directory: string): Promise<readonly Content[]> {
  const contents: Content[] = [];
  for (const entry of (await readdir(directory, { withFileTypes: true }).catch(ignoreMissing)) ?? []) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) contents.push(...(await readPrivateFiles(path)));
    const bytes = entry.isFile() ? await readFile(path).catch(ignoreMissing) : undefined;
    const marks = bytes ? findMarks(bytes) : [];
    if (bytes && marks.length > 0) contents.push({ path, marks, clusters: privateClustersOf(bytes) });
  }
  return contents;
}

/** Returns the digests of guest-written clusters and of qcow2 tables, which snapshots within a project can share. */
function privateClustersOf(bytes: Buffer): readonly string[] {
  const digests: string[] = [];
  for (let at = 0; at < bytes.length; at += CLUSTER_BYTES) {
    const cluster = bytes.subarray(at, at + CLUSTER_BYTES);
    const isTable = cluster.subarray(-MARKED_BYTES).every((byte) => byte === 0) && cluster.some((byte) => byte !== 0);
    if (isTable || findMarks(cluster).length > 0) digests.push(hash('sha256', cluster));
  }
  return digests;
}

/** A daemon can delete a file while the search is running. */
function ignoreMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error;
}
