// Measures a seeder's resource usage while it signs a backlog of offers, from hosts that shelved instances while it was
// down.
import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { listNow, showMetrics } from '@quarry/daemon';
import {
  awaitListed,
  createCluster,
  pollUntilSolved,
  runToEnd,
  serveGlance,
  shelveSnapshot,
  startGlanceSeeder,
  startHost,
  type GatewayNode,
  type Member,
  type Seeder,
} from '@quarry/rig';
import { createLifecycle, formatBytes, systemClock } from '@quarry/runtime';
import { rounded } from './bench.ts';
import type { Bench, BenchOptions, Report } from './bench.ts';
import { writeRandomDisk } from './files.ts';
import { installedBuild } from './installed-build.ts';

const DEFAULT_OFFERS = 300;
const HOSTS = 4;
const token = randomUUID();
/** The seeder's memory requirement, as documented in README.md. */
const MAX_RSS_MIB = 400;
const POLL = { everyMs: 250, limitMs: 1_800_000 };

export const offers: Bench = {
  about: 'CPU time and memory of a seeder that receives many offers at the same time',
  parts: [],
  sizeBytes: 8 * 2 ** 20,
  async run(options) {
    const { count: offerCount = DEFAULT_OFFERS, signal, notify } = options;
    const lifecycle = createLifecycle();
    try {
      const cluster = await createCluster(await installedBuild(options));
      lifecycle.onClose('the daemons', () => cluster.stop());
      const glance = await serveGlance({ token, storeDirectory: join(cluster.root, 'glance') }, lifecycle);
      const sockets: Socket[] = [];
      glance.server.on('connection', (socket) => sockets.push(socket));
      const countSentBytes = (): number => sockets.reduce((sum, { bytesWritten }) => sum + bytesWritten, 0);
      const flags = ['--watch', '1m'];
      // Start the seeder once before the hosts, because they need to know its peer ID.
      const seeder = await startGlanceSeeder(cluster, glance.url, { token, flags });
      await seeder.member().client.call(listNow);
      await seeder.kill('SIGTERM');
      const hosts: GatewayNode[] = [];
      while (hosts.length < Math.min(HOSTS, offerCount))
        hosts.push(
          (await startHost(cluster, `host-${hosts.length}`, { glanceUrl: glance.url, flags: seeder.joining })).node(),
        );

      notify(`shelving ${offerCount} instances on ${hosts.length} hosts`);
      const shareOf = (index: number): number => Math.ceil((offerCount - index) / hosts.length);
      await Promise.all(hosts.map((host, index) => shelve(host, shareOf(index), glance.url, options)));
      await runToEnd(['sync'], { signal }); // flush the writes of the hosts and Glance
      notify('starting the seeder');
      return reportOf(await measure(seeder, countSentBytes, options), options);
    } finally {
      await lifecycle.close();
    }
  },
};

/** Uploads `count` snapshots that share no chunks. Resolves once the host has created an offer for each. */
async function shelve(
  host: GatewayNode,
  count: number,
  glanceUrl: string,
  { sizeBytes, signal }: BenchOptions,
): Promise<void> {
  const file = `${host.directory}.raw`;
  const curl = async (argv: readonly string[]) => (await runToEnd(['curl', ...argv], { signal })).stdout;
  const ids: string[] = [];
  while (ids.length < count) {
    await writeRandomDisk(file, sizeBytes, signal);
    ids.push(await shelveSnapshot(curl, { name: randomUUID(), file, glanceUrl, token, uploadUrl: host.url }));
    await rm(file);
  }
  await awaitListed(host, ids);
}

interface Stats {
  readonly offered: number;
  readonly chunked: number;
  /** The maximum length of the seeder's queue. */
  readonly maxQueued: number;
  readonly glanceBytes: number;
  /** Time from the first queued image to the last signature. */
  readonly seconds: number;
  readonly peakRssMiB: number;
  readonly cpuSecondsPerGb: number;
  /** CPU time of the seeder divided by `seconds`. */
  readonly usedCores: number;
}

async function measure(seeder: Seeder, countSentBytes: () => number, options: BenchOptions): Promise<Stats> {
  const { count: offerCount = DEFAULT_OFFERS, sizeBytes, signal } = options;
  const polling = { clock: systemClock, signal };
  const sentBefore = countSentBytes();
  await seeder.start();
  const member = seeder.member();
  await pollUntilSolved(polling, { ...POLL, everyMs: 50 }, async () => {
    const { queued, seeded } = await countImages(member, signal);
    return queued + seeded > 0 ? undefined : 'the seeder has not received any offers';
  });
  const before = await member.process.usage();
  const begunMs = systemClock.now();
  let maxQueued = 0;
  await pollUntilSolved(polling, POLL, async () => {
    const { queued, seeded } = await countImages(member, signal);
    maxQueued = Math.max(maxQueued, queued);
    return seeded < offerCount ? `the seeder has signed only ${seeded} images` : undefined;
  });
  const after = await member.process.usage();
  const seconds = (systemClock.now() - begunMs) / 1000;
  const cpuSeconds = after.cpuSeconds - before.cpuSeconds;
  const { offered, chunked } = await seeder.countSigned();
  return {
    offered,
    chunked,
    maxQueued,
    glanceBytes: countSentBytes() - sentBefore,
    seconds: rounded(seconds),
    peakRssMiB: Math.round(after.peakRssMiB),
    cpuSecondsPerGb: rounded(cpuSeconds / ((offerCount * sizeBytes) / 1e9)),
    usedCores: rounded(cpuSeconds / seconds),
  };
}

async function countImages({ client }: Member, signal: AbortSignal): Promise<Record<'queued' | 'seeded', number>> {
  const metrics = await client.call(showMetrics, {}, { signal });
  const count = (stage: string): number =>
    Number(new RegExp(`^quarry_watch_images\\{stage="${stage}"\\} (\\d+)$`, 'm').exec(metrics)?.[1] ?? 0);
  return { queued: count('queued'), seeded: count('seeded') };
}

function reportOf(stats: Stats, { count: offerCount = DEFAULT_OFFERS, sizeBytes }: BenchOptions): Report {
  const { offered, chunked, maxQueued, glanceBytes, seconds, peakRssMiB, cpuSecondsPerGb, usedCores } = stats;
  const text = [
    `${offerCount} offers of ${formatBytes(sizeBytes)} each, with up to ${maxQueued} queued at a time`,
    '',
    `signed from offer/chunked ${offered} / ${chunked}`,
    `read from Glance          ${formatBytes(glanceBytes)}, including image metadata`,
    `time                      ${seconds.toFixed(1)} s`,
    `peak RSS of the seeder    ${peakRssMiB} MiB (limit: ${MAX_RSS_MIB} MiB)`,
    `CPU seconds per GB        ${cpuSecondsPerGb.toFixed(2)}`,
    `CPU time / wall time      ${usedCores.toFixed(2)} (${availableParallelism()} cores, shared with the hosts)`,
  ].join('\n');
  const isGood = offered === offerCount && peakRssMiB <= MAX_RSS_MIB;
  return { text, stats: { runs: 1, offerCount, ...stats }, isGood };
}
