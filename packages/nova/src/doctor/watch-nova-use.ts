/**
 * Detects from Nova's files whether Nova actually downloads through the gateway, regardless of what its configuration
 * says.
 */
import { lstat, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { counted, errorCode, setRecent, type Clock } from '@quarry/runtime';
import { isInstanceId } from '../prepare/decide.ts';
import { baseFilesOf, ignoreMissing, listBaseFiles, listInstances } from '../writer/instance-files.ts';
import { findNetworkFileSystem } from '../writer/nova-config.ts';
import { lockPathOf } from '../writer/nova-locks.ts';
import type { Finding } from './finding.ts';

export interface NovaUse {
  /**
   * Records an event that accounts for the image's base file, so that the file is not reported as bypassing the
   * gateway: a client requested the image's data, Glance did not return the image's metadata to a client, or Quarry
   * wrote the base file.
   */
  noteDownload(image: string): void;
  /** Records that the standby is serving Nova, so that this daemon does not see all downloads. */
  noteStandby(): void;
  /** Records that a client requested the metadata of an instance snapshot and sent a request ID, as Nova does. */
  noteSnapshot(): void;
  check(): Promise<readonly Finding[]>;
}

/** Maximum number of downloads to remember. */
const MAX_DOWNLOADS = 1024;

export function watchNovaUse(clock: Pick<Clock, 'wallMs'>, instancesPath: string): NovaUse {
  const baseDirectory = join(instancesPath, '_base');
  /** Since this time, every request that Nova sent to the gateway has reached this daemon. */
  let servingSinceMs = clock.wallMs();
  const requested = new Map<string, true>();
  let lastDownloadAtMs = servingSinceMs;
  let hasSeenNova = false;

  /**
   * Counts the base files that Nova has written without the gateway. A file counts only if it is newer than both the
   * last download through the gateway and the first instance created since this daemon began to serve Nova.
   */
  const countBypassed = async (): Promise<number> => {
    // On shared storage the files may come from Nova on another host, which uses its own gateway.
    if ((await findNetworkFileSystem(instancesPath)) !== undefined) return 0;
    const directories = (await listInstances({ instancesPath })).map((instance) => join(instancesPath, instance));
    const births = await Promise.all(directories.map(async (path) => (await examine(path))?.birthtimeMs ?? 0));
    const sinceMs = Math.max(lastDownloadAtMs, Math.min(...births.filter((atMs) => atMs > servingSinceMs)));
    const unrequested = (await listBaseFiles(baseDirectory)).filter(({ base }) => !requested.has(base));
    const verdicts = await Promise.all(unrequested.map(({ base }) => hasBypassed(base, sinceMs)));
    return verdicts.filter(Boolean).length;
  };

  const hasBypassed = async (base: string, sinceMs: number): Promise<boolean> => {
    const file = await examine(base);
    // Exclude the files that Quarry created, because those are symlinks or have a second hard link.
    if (!file?.isFile() || file.nlink !== 1 || file.birthtimeMs < sinceMs) return false;
    // A converted file is created long after its download began, but the lock file is created before. An error is
    // ignored, because Nova can be configured not to use lock files.
    const lock = await lstat(lockPathOf({ instancesPath }, base)).catch(() => undefined);
    return !lock || lock.birthtimeMs > servingSinceMs;
  };

  return {
    noteDownload(image) {
      lastDownloadAtMs = clock.wallMs();
      if (isInstanceId(image)) setRecent(requested, baseFilesOf({ baseDirectory }, image).base, true, MAX_DOWNLOADS);
    },
    noteStandby() {
      servingSinceMs = clock.wallMs();
    },
    noteSnapshot() {
      hasSeenNova = true;
    },
    async check() {
      try {
        await readdir(instancesPath);
      } catch (error) {
        // A missing directory is normal until Nova has been seen, because the gateway also runs on hosts without Nova.
        return hasSeenNova || errorCode(error) !== 'ENOENT' ? [unreadableFinding(instancesPath, error)] : [];
      }
      try {
        const count = await countBypassed();
        return count === 0 ? [] : [bypassFinding(count)];
      } catch (error) {
        // `_base` does not exist until Nova's first download.
        return errorCode(error) === 'ENOENT' ? [] : [unreadableFinding(baseDirectory, error)];
      }
    },
  };
}

/** Resolves to undefined if the file is missing, because Nova can delete it at any time. */
const examine = (path: string) => lstat(path).catch(ignoreMissing);

function bypassFinding(count: number): Finding {
  return {
    check: 'nova',
    level: 'warning',
    message: `Nova is bypassing the gateway: it has downloaded ${counted(count, 'image')} directly to start instances`,
    advice:
      'Run "quarry doctor" as root. In the [glance] section of nova.conf, api_servers and enable_rbd_download override endpoint_override.',
    cause: 'nova-bypass',
    slowsUnshelves: true,
  };
}

function unreadableFinding(directory: string, error: unknown): Finding {
  return {
    check: 'nova',
    level: 'warning',
    message: `the guard against stale disks from failed unshelves is off: this daemon cannot read ${directory} (${errorCode(error)})`,
    advice: "Set nova.instancesPath to Nova's instances directory, and give the daemon's user read access to it.",
    cause: 'instances-path',
  };
}
