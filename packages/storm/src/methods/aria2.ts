import { writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { nodeCommand, placeOf, SCRIPT_EXTENSION, startProcess, type RunningProcess } from '@quarry/rig';
import type { MethodRun, DownloadMethod, RunContext, WatchedProcess } from '../download-method.ts';
import { LoadTestError } from '../load-test-error.ts';
import { createHostClients, faultOnHosts, shelveFromHost } from './host-clients.ts';
import { writeTorrent } from './torrent.ts';

const SEED_PORT = 6881;
const FIRST_LEECH_PORT = 20_000;
const COMPLETE = 'complete';

/** BitTorrent with aria2c. As is typical for aria2, each host runs one process per image. */
export function createAria2(): DownloadMethod {
  return {
    name: 'aria2',
    about:
      'BitTorrent with aria2c, using a tracker and a seed on the Glance machine; small pieces, no peer limit, and hosts keep seeding',
    needs: ['aria2c'],
    prepare,
  };
}

/**
 * The torrent files are only a few kilobytes, so hosts are given them up front without using the network. An image that
 * is shelved during the storm is uploaded to Glance first and seeded afterwards.
 */
async function prepare(context: RunContext): Promise<MethodRun> {
  const { storm, network, glance, images, directory, lifecycle, signal } = context;
  const clients = createHostClients(network.hosts);
  const watched: WatchedProcess[] = [];
  const seeds: RunningProcess[] = [];
  const torrents = new Map<number, string>();
  const hook = join(directory, 'complete');
  await writeFile(hook, `#!/bin/sh\necho ${COMPLETE}\n`, { mode: 0o755 });
  // The tracker shares Glance's link, so limit announces to four per second across all hosts.
  const intervalSeconds = Math.max(5, Math.ceil(storm.hosts.length / 4));
  const script = join(import.meta.dirname, `tracker-process.${SCRIPT_EXTENSION}`);
  const command = nodeCommand(script, network.origin.address, String(intervalSeconds));
  const tracker = startProcess('the tracker', command, { signal, prefix: network.origin.prefix });
  lifecycle.onClose('the tracker', () => tracker.kill());
  const announceUrl = await tracker.findLine(() => true, { signal });
  const startSeed = async (seeded: readonly number[]): Promise<RunningProcess> => {
    for (const image of seeded) {
      const torrent = join(directory, `${image}.torrent`);
      await writeTorrent(images.files[image]?.path ?? '', torrent, announceUrl);
      torrents.set(image, torrent);
    }
    const args = seedArgs({
      port: SEED_PORT + seeds.length,
      directory: dirname(images.files[seeded[0] ?? 0]?.path ?? ''),
      torrents: seeded.map((image) => torrents.get(image) ?? ''),
    });
    const seed = startProcess('the seed (aria2c)', ['aria2c', ...args], { signal, prefix: network.origin.prefix });
    lifecycle.onClose('the seed (aria2c)', () => seed.kill());
    seeds.push(seed);
    return seed;
  };
  const present = [...storm.images.keys()].filter((image) => glance.id(image) !== undefined);
  if (present.length > 0) {
    const seed = await startSeed(present);
    // The tracker prints its URL first, then one line per completed torrent.
    await Promise.race([tracker.findLine((_, index) => index === present.length, { signal }), seed.fails]);
  }
  return {
    async unshelve({ host, image }, file, abortOptions) {
      const torrent = torrents.get(image);
      if (!torrent)
        throw new LoadTestError(
          'STORM_PART_FAILED',
          `image ${storm.images[image]?.name ?? image} is not being seeded yet`,
        );
      const leech = async (): Promise<void> => {
        const args = leechArgs({
          port: FIRST_LEECH_PORT + watched.length,
          file,
          torrent,
          hook,
          linkBytesPerSecond: storm.hosts[host]?.downBytesPerSecond ?? Infinity,
        });
        const peer = startProcess(`aria2c on host ${host}`, ['aria2c', ...args], {
          signal,
          prefix: placeOf(network, host).prefix,
        });
        lifecycle.onClose(peer.name, () => peer.kill());
        clients.add(host, peer);
        watched.push({ pid: peer.pid, host });
        try {
          await peer.findLine((line) => line === COMPLETE, abortOptions);
        } catch (error) {
          await peer.kill();
          throw error;
        }
      };
      await clients.ensureImage({ host, image, file }, leech, abortOptions);
    },
    async shelve(shelve, abortOptions) {
      await shelveFromHost(context, clients, shelve, abortOptions);
      await startSeed([shelve.image]);
    },
    async fault(fault) {
      if (fault.kind !== 'seedersLeave') return await faultOnHosts(context, clients, fault);
      await Promise.all(seeds.map((seed) => (fault.isOrderly ? seed.stop() : seed.kill())));
      return true;
    },
    processes: () => watched,
    stats: async () => ({}),
  };
}

/**
 * Peers are discovered only through the tracker. The peer count is unlimited because aria2 chokes all but four peers
 * anyway.
 */
const common = [
  '--no-conf=true',
  '--enable-dht=false',
  '--enable-dht6=false',
  '--bt-enable-lpd=false',
  '--enable-peer-exchange=false',
  '--disable-ipv6=true',
  '--console-log-level=warn',
  '--summary-interval=0',
  '--show-console-readout=false',
  '--file-allocation=none',
  '--auto-save-interval=0',
  '--bt-max-peers=0',
  '--seed-ratio=0.0',
  `--stop-with-process=${process.pid}`,
];

/** `directory` must contain all images, under the file names used in their torrents. */
function seedArgs(options: {
  readonly port: number;
  readonly directory: string;
  readonly torrents: readonly string[];
}): readonly string[] {
  const many = ['--force-sequential=true', `--max-concurrent-downloads=${Math.max(1, options.torrents.length)}`];
  const seeding = ['--bt-seed-unverified=true', '--allow-overwrite=true', `--listen-port=${options.port}`];
  return [...common, ...many, ...seeding, `--dir=${options.directory}`, ...options.torrents];
}

/** `hook` is the program that aria2 runs when the download completes. */
function leechArgs(options: {
  readonly port: number;
  readonly file: string;
  readonly torrent: string;
  readonly hook: string;
  readonly linkBytesPerSecond: number;
}): readonly string[] {
  const { port, file, torrent, hook, linkBytesPerSecond } = options;
  // aria2 looks for more peers while its download rate is below this limit.
  const limit = linkBytesPerSecond < Infinity ? Math.round(linkBytesPerSecond) : 0;
  return [
    ...common,
    `--bt-request-peer-speed-limit=${limit}`,
    `--listen-port=${port}`,
    `--on-bt-download-complete=${hook}`,
    `--dir=${dirname(file)}`,
    `--index-out=1=${basename(file)}`,
    torrent,
  ];
}
