/**
 * Stops preparing files on a host whose Nova keeps rejecting them, as a future release might. Remembering each rejected
 * image is not enough, because every snapshot is a new image.
 *
 * The stop lasts as long as the nova-compute process that caused it, because Nova's code and settings change only with
 * a restart. A file next to Nova's locks carries it across restarts of the disk writer.
 */
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createSemaphore, type Logger } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { isRunning } from '../nova-process.ts';
import { REJECTION_ADVICE, type HostProblem } from './disk-writer.ts';
import type { NovaPaths } from './instance-files.ts';

/** One rejection can be due to the image. */
const MAX_IN_A_ROW = 2;

/** The images that a nova-compute process has rejected since it last accepted a file. See `identifyService`. */
const streakSchema = v.object({ service: v.string(), images: v.array(v.string()), hasDisk: v.optional(v.boolean()) });
type Streak = v.InferOutput<typeof streakSchema>;

/** Default: a base file. */
interface FileKind {
  readonly isDisk?: boolean;
}

export interface Rejections {
  /** `service` identifies the nova-compute process that rejected the image. */
  add(image: string, service: string, file?: FileKind): Promise<void>;
  /**
   * Forgets the rejections so far, unless they have already stopped the host. An accepted base file says nothing about
   * a rejected disk.
   */
  noteAccepted(file?: FileKind): Promise<void>;
  /** Returns one problem while the host is stopped, and none otherwise. */
  findProblems(): Promise<readonly HostProblem[]>;
}

export function createRejections({ instancesPath }: NovaPaths, logger: Logger): Rejections {
  const path = join(instancesPath, 'locks', 'quarry-rejected');
  const serial = createSemaphore(1);
  let known: { readonly streak: Streak | undefined } | undefined;

  const save = async (streak: Streak | undefined): Promise<void> => {
    known = { streak };
    const saving = streak ? writeFile(path, JSON.stringify(streak)) : rm(path, { force: true });
    await saving.catch((error: unknown) => logger.warn('cannot record the images that Nova rejected', { path, error }));
  };
  const current = async (): Promise<Streak | undefined> => {
    // The file rarely exists. Losing it costs at most two more failed actions.
    known ??= { streak: tryJson(streakSchema, await readFile(path, 'utf8').catch(() => '')) };
    if (known.streak && !(await isRunning(known.streak.service))) await save(undefined);
    return known.streak;
  };

  return {
    add: (image, service, { isDisk = false } = {}) =>
      serial.run(async () => {
        const earlier = await current();
        if (isStopped(earlier) || !(await isRunning(service))) return;
        const { images = [], hasDisk = false } = earlier?.service === service ? earlier : {};
        const streak = { service, images: [...new Set([...images, image])], hasDisk: hasDisk || isDisk };
        await save(streak);
        if (isStopped(streak)) logger.warn(`preparing no more files: ${problemOf(streak).message}`);
      }),
    noteAccepted: ({ isDisk = false } = {}) =>
      serial.run(async () => {
        const streak = await current();
        if (streak && !isStopped(streak) && (isDisk || !streak.hasDisk)) await save(undefined);
      }),
    async findProblems() {
      const streak = await serial.run(current);
      return streak && isStopped(streak) ? [problemOf(streak)] : [];
    },
  };
}

function isStopped(streak: Streak | undefined): boolean {
  return streak !== undefined && streak.images.length >= MAX_IN_A_ROW;
}

function problemOf({ images }: Streak): HostProblem {
  return {
    message: `Nova rejected Quarry's files for images ${images.join(' and ')} in a row, so this host prepares none until nova-compute restarts`,
    advice: REJECTION_ADVICE,
    isRejection: true,
  };
}
