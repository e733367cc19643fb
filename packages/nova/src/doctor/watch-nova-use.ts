/** Finds out from Nova's files whether it really asks the gateway, whatever its settings say. */
import { lstat, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { counted, errorCode, setRecent, type Clock } from '@quarry/runtime';
import { isInstanceId } from '../prepare/decide.ts';
import { baseFilesOf, ignoreMissing, listBaseFiles, listInstances } from '../writer/instance-files.ts';
import { findNetworkFileSystem } from '../writer/nova-config.ts';
import type { Finding } from './finding.ts';

export interface NovaUse {
  /** A client has asked for the data of an image, or for one that Glance does not show. Or Quarry placed it. */
  noteDownload(image: string): void;
  /** A client with a request id, as Nova sends it, has asked for the record of an instance's snapshot. */
  noteSnapshot(): void;
  check(): Promise<readonly Finding[]>;
}

/** Maximum number of downloads that are remembered. */
const MAX_DOWNLOADS = 1024;

export function watchNovaUse(clock: Pick<Clock, 'wallMs'>, instancesPath: string): NovaUse {
  const baseDirectory = join(instancesPath, '_base');
  const startedAtMs = clock.wallMs();
  const asked = new Map<string, true>();
  let lastDownloadAtMs = startedAtMs;
  let hasSeenNova = false;

  /** Base files that Nova has written since the last download, for instances that are younger than this daemon. */
  const countBypassed = async (): Promise<number> => {
    // Nova on another host has its own gateway.
    if ((await findNetworkFileSystem(instancesPath)) !== undefined) return 0;
    const directories = (await listInstances({ instancesPath })).map((instance) => join(instancesPath, instance));
    const births = await Promise.all(directories.map(async (path) => (await examine(path))?.birthtimeMs ?? 0));
    const sinceMs = Math.max(lastDownloadAtMs, Math.min(...births.filter((atMs) => atMs > startedAtMs)));
    const background = (await listBaseFiles(baseDirectory)).filter(({ base }) => !asked.has(base));
    const files = await Promise.all(background.map(({ base }) => examine(base)));
    // A file of Quarry is a link, or has a second name.
    return files.filter((file) => file?.isFile() && file.nlink === 1 && file.birthtimeMs >= sinceMs).length;
  };

  return {
    noteDownload(image) {
      lastDownloadAtMs = clock.wallMs();
      if (isInstanceId(image)) setRecent(asked, baseFilesOf({ baseDirectory }, image).base, true, MAX_DOWNLOADS);
    },
    noteSnapshot() {
      hasSeenNova = true;
    },
    async check() {
      try {
        await readdir(instancesPath);
      } catch (error) {
        // A gateway also serves hosts without Nova.
        return hasSeenNova || errorCode(error) !== 'ENOENT' ? [blindFinding(instancesPath, error)] : [];
      }
      try {
        const count = await countBypassed();
        return count === 0 ? [] : [bypassFinding(count)];
      } catch (error) {
        // Nova creates `_base` with its first download.
        return errorCode(error) === 'ENOENT' ? [] : [blindFinding(baseDirectory, error)];
      }
    },
  };
}

/** Nova may delete a file at any time. */
const examine = (path: string) => lstat(path).catch(ignoreMissing);

function bypassFinding(count: number): Finding {
  return {
    check: 'nova',
    level: 'warning',
    message: `Nova has started instances without asking the gateway: it has downloaded ${counted(count, 'image')} itself`,
    advice:
      'Run "quarry doctor" as root. In [glance] of nova.conf, api_servers and enable_rbd_download override endpoint_override.',
  };
}

function blindFinding(directory: string, error: unknown): Finding {
  return {
    check: 'nova',
    level: 'warning',
    message: `the guard against the old disk of a failed unshelve is off: this daemon cannot read ${directory} (${errorCode(error)})`,
    advice: 'Set nova.instancesPath to the directory of instances, and let the user of the daemon read it.',
  };
}
