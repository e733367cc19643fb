// Measures whether a seeder's CPU time per snapshot grows when it tracks thousands of other snapshots.
import { listNow, showStatus } from '@quarry/daemon';
import { createLifecycle } from '@quarry/runtime';
import { median } from '../bench.ts';
import type { Bench, BenchOptions, Report } from '../bench.ts';
import { startSite } from './topology.ts';
import type { Site } from './topology.ts';
import { startTinyImages } from './tiny-images.ts';
import type { TinyImages } from './tiny-images.ts';

const FEW_SNAPSHOTS = 100;
const MANY = { snapshots: 3000, records: 20_000 };
/** The number of snapshots that are added to Glance between two listings. */
const BATCH_SNAPSHOTS = 5000;
/** Linux accounts CPU time in 10 ms ticks, so each round covers several snapshots. */
const ROUND_SNAPSHOTS = 8;
/** The limits on memory and restart time apply to `MANY`, and grow in proportion beyond it. */
const LIMITS = { ratio: 2, rssMiB: 500, restartSeconds: 30 };

/** The seeder's CPU time per snapshot, in milliseconds. */
interface Costs {
  readonly signMs: number;
  readonly deleteMs: number;
}

interface Stats {
  readonly count: number;
  readonly records: number;
  readonly few: Costs;
  readonly many: Costs;
  /** CPU seconds for listing all images, and for reading and signing all snapshots. */
  readonly fillSeconds: number;
  readonly peakRssMiB: number;
  /** CPU seconds from startup until the seeder has listed Glance's images and signed a new snapshot. */
  readonly restartSeconds: number;
}

export const snapshots: Bench = {
  about: "a seeder's CPU time per snapshot with few and with many snapshots, and its memory usage",
  parts: [],
  async run(options) {
    const { directory, signal, notify, count = MANY.snapshots } = options;
    const records = count + Math.round((MANY.records - MANY.snapshots) * Math.min(1, count / MANY.snapshots));
    const lifecycle = createLifecycle();
    try {
      const glance = await startTinyImages(directory, lifecycle, { signal });
      const site = await startSite(directory, glance, lifecycle, { signal });
      let signed = 0;
      const upload = async (left: number): Promise<string[]> => {
        const batch: string[] = [];
        while (batch.length < Math.min(left, BATCH_SNAPSHOTS)) batch.push(await glance.shelve(glance.url));
        return batch;
      };
      const fill = async (total: number): Promise<number> => {
        for (let batch = await upload(total - signed); batch.length > 0;) {
          await site.seeder().client.call(listNow, {}, { signal });
          signed += batch.length;
          [batch] = await Promise.all([upload(total - signed), site.logged('seeder', 'raw image published', batch)]);
          const { cpuSeconds, peakRssMiB } = await site.seeder().usage();
          notify(`${signed} snapshots signed: ${cpuSeconds.toFixed(1)} CPU s, ${peakRssMiB.toFixed(0)} MiB`);
        }
        return (await site.seeder().usage()).cpuSeconds;
      };
      await fill(Math.min(count, FEW_SNAPSHOTS));
      const few = await measureCosts(site, glance, options);
      for (let added = count; added < records; added += 1) glance.addRecord();
      const fillSeconds = await fill(count);
      const many = await measureCosts(site, glance, options);
      await site.seeder().client.call(showStatus, {}, { signal });
      const first = await site.seeder().usage();

      notify('restarting the seeder');
      await site.restartSeeder();
      await site.seeder().client.call(listNow, {}, { signal });
      await shelveOne(site, glance);
      const second = await site.seeder().usage();
      const peakRssMiB = Math.round(Math.max(first.peakRssMiB, second.peakRssMiB));
      return reportOf({ count, records, few, many, fillSeconds, peakRssMiB, restartSeconds: second.cpuSeconds });
    } finally {
      await lifecycle.close();
    }
  },
};

async function shelveOne(site: Site, glance: TinyImages): Promise<string> {
  const id = await glance.shelve(site.gatewayUrl);
  await site.logged('host', 'offer signed', [id]);
  await site.logged('seeder', 'raw image published', [id]);
  return id;
}

/** Processes one snapshot at a time, so that the seeder cannot amortize work across several. */
async function measureCosts(site: Site, glance: TinyImages, { runs }: BenchOptions): Promise<Costs> {
  const cpuMs = async (): Promise<number> => 1000 * (await site.seeder().usage()).cpuSeconds;
  const signing: number[] = [];
  const deleting: number[] = [];
  while (signing.length < runs) {
    const ids: string[] = [];
    const beganMs = await cpuMs();
    while (ids.length < ROUND_SNAPSHOTS) ids.push(await shelveOne(site, glance));
    const signedMs = await cpuMs();
    for (const id of ids) {
      await glance.remove(site.gatewayUrl, id);
      await site.logged('seeder', 'image deleted from the cache', [id]);
    }
    signing.push(signedMs - beganMs);
    deleting.push((await cpuMs()) - signedMs);
  }
  return { signMs: median(signing) / ROUND_SNAPSHOTS, deleteMs: median(deleting) / ROUND_SNAPSHOTS };
}

function reportOf(stats: Stats): Report {
  const { count, records, few, many, fillSeconds, peakRssMiB, restartSeconds } = stats;
  const scale = Math.max(1, count / MANY.snapshots);
  const [maxRssMiB, maxRestartSeconds] = [Math.round(scale * LIMITS.rssMiB), Math.round(scale * LIMITS.restartSeconds)];
  const ratioOf = (cost: keyof Costs): number => many[cost] / few[cost];
  const compare = (cost: keyof Costs): string =>
    `${few[cost].toFixed(0)} → ${many[cost].toFixed(0)} CPU ms, ratio ${ratioOf(cost).toFixed(2)} (limit: ${LIMITS.ratio})`;
  const text = [
    `${Math.min(count, FEW_SNAPSHOTS)} snapshots → ${count} snapshots among ${records} Glance images`,
    '',
    `all snapshots  ${fillSeconds.toFixed(1)} CPU s`,
    `per signature  ${compare('signMs')}`,
    `per deletion   ${compare('deleteMs')}`,
    `peak RSS       ${peakRssMiB} MiB (limit: ${maxRssMiB} MiB)`,
    `restart        ${restartSeconds.toFixed(1)} CPU s (limit: ${maxRestartSeconds} s)`,
  ].join('\n');
  const isFlat = Math.max(ratioOf('signMs'), ratioOf('deleteMs')) <= LIMITS.ratio;
  return { text, stats, isGood: isFlat && peakRssMiB < maxRssMiB && restartSeconds <= maxRestartSeconds };
}
