// A cluster of one seeder and one host. The benchmark watches their logs, because querying the seeder would add to its
// CPU time.
import { createReadStream } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { generateClusterKey } from '@quarry/network';
import { findFreePort, pollUntilSolved, startDaemon, type RunningDaemon } from '@quarry/rig';
import { systemClock, systemRandom } from '@quarry/runtime';
import type { Abortable, Lifecycle } from '@quarry/runtime';
import { bundled } from '../processes.ts';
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
  const program = [process.execPath, ...(await bundled(directory, signal))];
  const pathOf = (name: string): string => join(directory, name);
  const files = { key: generateClusterKey(systemRandom), token: glance.token, policy: POLICY };
  for (const [name, content] of Object.entries(files)) await writeFile(pathOf(name), content, { mode: 0o600 });
  const start = async (name: string, argv: readonly string[]): Promise<RunningDaemon> => {
    const common = ['--json', `--data=${pathOf(name)}`, `--cluster-key-file=${pathOf('key')}`];
    const options = { signal, logFile: pathOf(`${name}.log`) };
    const daemon = await startDaemon(name, [...program, ...argv, ...common], options);
    lifecycle.onClose(name, () => daemon.stop());
    return daemon;
  };

  const origin = ['--origin=glance', `--origin-url=${glance.url}`, `--origin-token-file=${pathOf('token')}`];
  const watch = ['--watch=1h', `--watch-policy=${pathOf('policy')}`];
  const seederArgs = [
    'seed',
    ...origin,
    ...watch,
    '--drain=0s',
    '--shelved-replicas=1', // so that the seeder reads the snapshots into its own cache
    `--listen=/ip4/127.0.0.1/tcp/${await findFreePort()}`,
  ];
  let seeder = await start('seeder', seederArgs);
  const gateway = `127.0.0.1:${await findFreePort()}`;
  const joining = ['--listen=/ip4/127.0.0.1/tcp/0', `--bootstrap=${seeder.address}`];
  await start('host', ['node', ...joining, `--gateway=${gateway}`, `--glance=${glance.url}`]);
  const logs = { seeder: followLog(pathOf('seeder.log')), host: followLog(pathOf('host.log')) };
  return {
    gatewayUrl: `http://${gateway}`,
    seeder: () => seeder,
    async restartSeeder() {
      await seeder.stop();
      seeder = await start('seeder', seederArgs);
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
