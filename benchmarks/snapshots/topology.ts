// A cluster of one seeder and one host. The benchmark watches their logs, because querying the seeder would add to its
// CPU time.
import { createReadStream } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import {
  createCluster,
  findFreePort,
  pollUntilSolved,
  startGlanceSeeder,
  startHost,
  type RunningDaemon,
} from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { installedBuild } from '../installed-build.ts';
import type { TinyImages } from './tiny-images.ts';

export interface Site {
  readonly gatewayUrl: string;
  seeder(): RunningDaemon;
  restartSeeder(): Promise<void>;
  /** Resolves once the daemon has logged this message for each of the images. */
  logged(daemon: 'seeder' | 'host', message: string, images: readonly string[]): Promise<void>;
}

const POLICY = `[[rule]]
name = "shelved"
names = ["*-shelved"]

[[rule]]
name = "others"
action = "on-request"
`;
const POLL = { everyMs: 50, limitMs: 3_600_000 };

export async function startSite(
  directory: string,
  glance: Pick<TinyImages, 'url' | 'token'>,
  lifecycle: Lifecycle,
  { signal }: Abortable,
): Promise<Site> {
  const cluster = await createCluster({ ...(await installedBuild({ directory, signal })), root: directory });
  lifecycle.onClose('the daemons', () => cluster.stop());
  const pathOf = (name: string): string => join(directory, name);
  await writeFile(pathOf('policy'), POLICY);
  const seeder = await startGlanceSeeder(cluster, glance.url, {
    token: glance.token,
    flags: [
      '--log-level=info',
      '--watch',
      '1h',
      `--watch-policy=${pathOf('policy')}`,
      '--drain=0s',
      '--shelved-replicas=1', // so that the seeder reads the snapshots into its own cache
    ],
    launch: { logFile: pathOf('seeder.log') },
  });
  const host = await startHost(cluster, 'host', {
    glanceUrl: glance.url,
    gateway: `127.0.0.1:${await findFreePort()}`,
    flags: ['--log-level=info', ...seeder.joining],
    launch: { logFile: pathOf('host.log') },
  });
  const logs = { seeder: followLog(pathOf('seeder.log')), host: followLog(pathOf('host.log')) };
  return {
    gatewayUrl: host.node().url,
    seeder: () => seeder.member().process,
    async restartSeeder() {
      await seeder.kill('SIGTERM');
      await seeder.start();
    },
    logged: (daemon, message, images) =>
      pollUntilSolved({ clock: systemClock, signal }, POLL, async () => {
        const linesByImage = await logs[daemon]();
        const missing = images.findLast((image) => !linesByImage.get(image)?.some((line) => line.includes(message)));
        return missing && `the ${daemon} has not logged "${message}" for ${missing}`;
      }),
  };
}

/** Returns a function that reads the new lines of a log, and resolves to all lines so far by the IDs in them. */
function followLog(path: string): () => Promise<ReadonlyMap<string, readonly string[]>> {
  const linesById = new Map<string, string[]>();
  let start = 0;
  return async () => {
    const lines = (await text(createReadStream(path, { start }))).split('\n').slice(0, -1);
    for (const line of lines) {
      start += Buffer.byteLength(line) + 1;
      for (const [id] of line.matchAll(/[\da-f]{8}-[\da-f-]{27}/g)) linesById.getOrInsert(id, []).push(line);
    }
    return linesById;
  };
}
