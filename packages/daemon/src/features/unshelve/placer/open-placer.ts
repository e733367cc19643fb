import { execFile } from 'node:child_process';
import { link, open, rename, rm, stat, writeFile } from 'node:fs/promises';
import { promisify } from 'node:util';
import { errorCode } from '@quarry/runtime';
import type { Clock, Logger, Waiting } from '@quarry/runtime';
import {
  baseFilesOf,
  diskFormatOf,
  exists,
  findUnfinished,
  ignoreMissing,
  instanceFilesOf,
  sync,
  writeNewFile,
} from './instance-files.ts';
import type { BaseFiles, InstanceFiles } from './instance-files.ts';
import { findProblems, isInside } from './nova-config.ts';
import type { NovaConfig } from './nova-config.ts';
import { PlacerError } from './placer.ts';
import type { Placer, Wanted } from './placer.ts';
import { createStandIn, createStandIns, findMarked, isStandIn, markUnused, removeIfUnused } from './stand-in.ts';

/** How long Nova may take to open its download after it has received the headers. */
const OPEN_MS = 5000;
const POLL_MS = 5;
/** Nova may open the file before the gateway notes that the headers are sent. */
const EARLY_MS = 2000;

export interface PlacerProcess extends Placer {
  /** Number of stand-ins that Nova still needs. */
  readonly standIns: number;
  /** Removes everything that is not finished, all stand-ins, and disks that Nova has not used yet. */
  cleanUp(): Promise<void>;
}

/** The placer of a host whose nova-compute has these settings. Call `cleanUp` first. */
export function openPlacer(
  nova: NovaConfig,
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
): PlacerProcess {
  const standIns = createStandIns({ clock, logger });

  const findReason = async (
    { snapshot, instance }: Wanted,
    format: string | undefined,
  ): Promise<string | undefined> => {
    const [problem] = await findProblems(nova);
    if (problem) return problem.says;
    const { directory, disk } = instanceFilesOf(nova, instance);
    if (format === undefined) return 'Nova is not creating a disk for this instance';
    if (format !== 'qcow2') return `Nova creates the disk as ${format}`;
    if (await exists(disk)) return 'the instance has a disk';
    if (!(await isInside(directory, nova.instancesPath))) return 'the directory of the instance is elsewhere';
    if (await exists(baseFilesOf(nova, snapshot).base)) return 'Nova has downloaded the snapshot before';
    return undefined;
  };

  /** Waits until Nova has opened its download. It empties a file that an earlier download has left. */
  const waitForNova = async (part: string, startedMs: number, { signal }: Waiting): Promise<void> => {
    const endMs = clock.now() + OPEN_MS;
    for (;;) {
      const found = await stat(part).catch(ignoreMissing);
      if (found?.size === 0 && found.mtimeMs > startedMs - EARLY_MS) return;
      if (clock.now() > endMs) throw new PlacerError('PLACER_NO_DOWNLOAD', `Nova has not created ${part}`);
      await clock.sleep(POLL_MS, { signal });
    }
  };

  const putStandIn = async (files: BaseFiles, disk: string): Promise<void> => {
    try {
      await writeFile(files.unfinished, createStandIn(), { mode: 0o644 });
      if (!(await exists(files.part))) throw new PlacerError('PLACER_NO_DOWNLOAD', `Nova has removed ${files.part}`);
      if (await exists(files.base)) throw refused('another instance uses the snapshot');
      await rename(files.unfinished, files.part);
    } finally {
      await rm(files.unfinished, { force: true });
    }
    standIns.add(files, disk);
  };

  return {
    get standIns() {
      return standIns.size;
    },

    async cleanUp() {
      for (const path of await findUnfinished(nova)) await rm(path, { force: true });
      await standIns.removeAll(nova.baseDirectory);
      for (const disk of await findMarked(nova.instancesPath)) await removeIfUnused(disk);
    },

    async look({ snapshot, instance, base }) {
      const files = instanceFilesOf(nova, instance);
      const { base: basePath } = baseFilesOf(nova, base);
      const format = await diskFormatOf(files);
      const reason = await findReason({ snapshot, instance }, format);
      return {
        isSpawning: format !== undefined && !(await exists(files.disk)),
        canPrepare: reason === undefined,
        ...(reason === undefined ? {} : { reason }),
        ...((await exists(basePath)) && !(await isStandIn(basePath)) ? { basePath } : {}),
      };
    },

    async addBase({ image, format }, bytes, { signal } = {}) {
      const [problem] = await findProblems(nova);
      if (problem) throw refused(problem.says);
      if (format !== 'qcow2' && format !== 'raw') throw refused(`the original image is ${format}`);
      const { base, part, converted, unfinished, unfinishedRaw } = baseFilesOf(nova, image);
      await writeNewFile(unfinished, bytes, { signal });
      try {
        await convertToRaw(unfinished, format, unfinishedRaw, { signal });
        // Nova would replace the new file. If the image is itself a snapshot, that may be with a stand-in.
        if ((await exists(part)) || (await exists(converted))) throw refused('Nova downloads the original image now');
        // Unlike rename, this keeps the file of a Nova that was faster: disks may use it already.
        await link(unfinishedRaw, base).catch(ignoreExisting);
        if (await isStandIn(base)) throw refused('the original image is a snapshot that is being unshelved');
      } finally {
        for (const path of [unfinished, unfinishedRaw]) await rm(path, { force: true });
      }
      await sync(nova.baseDirectory);
      return { basePath: base };
    },

    async place({ snapshot, instance, startedMs }, bytes, { signal } = {}) {
      const base = baseFilesOf(nova, snapshot);
      const files = instanceFilesOf(nova, instance);
      const reason = await findReason({ snapshot, instance }, await diskFormatOf(files));
      if (reason !== undefined) throw refused(reason);
      await waitForNova(base.part, startedMs, { signal });
      await writeNewFile(files.unfinished, bytes, { signal });
      await markUnused(files.disk, files.unfinished);
      await finishDisk(files);
      // The disk comes first: without it, Nova would create one on the stand-in.
      try {
        signal?.throwIfAborted();
        await putStandIn(base, files.disk);
      } catch (error) {
        await removeIfUnused(files.disk);
        throw error;
      }
    },

    release: async ({ snapshot }) => standIns.remove(baseFilesOf(nova, snapshot)),

    async status() {
      const { instancesPath, baseDirectory } = nova;
      return { instancesPath, baseDirectory, problems: await findProblems(nova), standIns: standIns.size };
    },
  };
}

/** Gives the complete disk its name. Unlike rename, this fails if Nova has created a disk. */
async function finishDisk({ unfinished, disk }: InstanceFiles): Promise<void> {
  try {
    await link(unfinished, disk);
  } finally {
    await rm(unfinished, { force: true });
  }
}

/** Refuses what could make qemu-img read other files of this host: users can upload any content. */
async function convertToRaw(path: string, format: string, rawPath: string, { signal }: Waiting): Promise<void> {
  const found = await formatOf(path);
  if (found !== format) throw refused(`the original image is ${found}, and not ${format}`);
  const words = ['convert', '-f', format, '-O', 'raw', '-t', 'writeback', path, rawPath];
  await promisify(execFile)('qemu-img', words, { signal });
  const inner = await formatOf(rawPath);
  if (inner !== 'raw') throw refused(`the original image contains another image (${inner})`);
  await sync(rawPath);
}

function refused(reason: string): PlacerError {
  return new PlacerError('PLACER_REFUSED', reason);
}

function ignoreExisting(error: unknown): void {
  if (errorCode(error) !== 'EEXIST') throw error;
}

const HEAD_BYTES = 36_864;
const TAIL_BYTES = 512;

/**
 * Where formats have their names. Each could make qemu-img read other files of this host, or is none that Nova takes.
 */
const SIGNATURES: readonly (readonly [format: string, offset: number, text: string])[] = [
  ['qcow2', 0, 'QFI\xfb'],
  ['qed', 0, 'QED\0'],
  ['vmdk', 0, 'KDMV'],
  ['vmdk', 0, 'COWD'],
  ['vmdk', 0, '# Disk DescriptorFile'],
  ['vhd', 0, 'conectix'],
  ['vhdx', 0, 'vhdxfile'],
  ['luks', 0, 'LUKS\xba\xbe'],
  ['parallels', 0, 'WithoutFreeSpace'],
  ['parallels', 0, 'WithouFreSpacExt'],
  ['bochs', 0, 'Bochs Virtual HD Image'],
  ['cloop', 0, '#!/bin/sh\n#V2.0 Format'],
  ['vdi', 64, '\x7f\x10\xda\xbe'],
  ['iso', 32_769, 'CD001'],
];
const TAIL_SIGNATURES: readonly (readonly [format: string, text: string])[] = [
  ['vhd', 'conectix'],
  ['dmg', 'koly'],
];

/** Incompatible features of qcow2 that are safe: the file was not closed, is corrupt, or is compressed with zstd. */
const SAFE_FEATURES = 0b1011n;

/**
 * Reads the format of an image file from its content. Returns `unsafe qcow2` if qemu-img would also read other files:
 * a backing file or a data file (CVE-2024-32498).
 */
async function formatOf(path: string): Promise<string> {
  await using file = await open(path, 'r');
  const { size } = await file.stat();
  const head = Buffer.alloc(HEAD_BYTES);
  await file.read(head, 0, HEAD_BYTES, 0);
  const tail = Buffer.alloc(TAIL_BYTES);
  await file.read(tail, 0, TAIL_BYTES, Math.max(0, size - TAIL_BYTES));
  const [format] =
    SIGNATURES.find(([, offset, text]) => head.toString('latin1', offset, offset + text.length) === text) ??
    TAIL_SIGNATURES.find(([, text]) => tail.toString('latin1', 0, text.length) === text) ??
    [];
  return format === 'qcow2' && !isSafeQcow2(head) ? 'unsafe qcow2' : (format ?? 'raw');
}

function isSafeQcow2(head: Buffer): boolean {
  const version = head.readUInt32BE(4);
  const features = version === 2 ? 0n : head.readBigUInt64BE(72);
  const isEncrypted = head.readUInt32BE(32) !== 0;
  const hasBackingFile = head.readBigUInt64BE(8) !== 0n;
  return (version === 2 || version === 3) && !hasBackingFile && !isEncrypted && (features & ~SAFE_FEATURES) === 0n;
}
