// Times a seeder from the request to read a qcow2 image until it has published the raw image. The baseline is what Nova
// does on every host: download the image, verify its hash and convert it.
import { closeSync, openSync, readSync } from 'node:fs';
import { mkdir, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  cpuSecondsOfChildren,
  createCa,
  createCluster,
  findCommand,
  pollUntilSolved,
  runToEnd,
  startGlanceSeeder,
  usageOfTree,
  type Seeder,
} from '@quarry/rig';
import { createLifecycle, systemClock, systemRandom, type Abortable } from '@quarry/runtime';
import { interleaved, merged, ratiosOf, reportOf, resultsOf } from './bench.ts';
import type { Bench, Candidate, Measurements, Sample } from './bench.ts';
import type { Content } from './night/disks.ts';
import { startGlance, TOKEN } from './night/glance.ts';
import { installedBuild } from './installed-build.ts';
import { runTimed } from './run-timed.ts';

const MIB = 2 ** 20;
/** The options of `qemu-img convert`. Only a compressed image needs a conversion on the seeder. */
const formats = { compressed: ['-c'], uncompressed: [] } as const;
const POLL = { everyMs: 50, limitMs: 3_600_000 };
const BASELINE = `curl -fsS --cacert "$1" -H "X-Auth-Token: ${TOKEN}" -o "$3.part" "$2" &&
  openssl dgst -sha512 "$3.part" >/dev/null && qemu-img convert -O raw "$3.part" "$3" && sync "$3"`;

export const rawImage: Bench = {
  about: "a seeder's download and conversion of a qcow2 image, compared with curl, SHA-512 and qemu-img",
  parts: Object.keys(formats),
  sizeBytes: 256 * MIB,
  async run(options) {
    const { sizeBytes, only, signal } = options;
    if (!['qemu-img', 'curl', 'openssl'].every((name) => findCommand(name))) {
      const why = 'requires qemu-utils, curl and openssl; run benchmarks/install-peers.sh';
      return reportOf({ results: [], ratios: {}, notRun: [{ name: 'raw-image', why }] });
    }
    const directory = join(options.directory, 'raw-image');
    const [caFile, image, target] = [join(directory, 'ca.pem'), join(directory, 'image'), join(directory, 'target')];
    const lifecycle = createLifecycle();
    await mkdir(directory);
    try {
      const ca = createCa('bench');
      await writeFile(caFile, ca.pem);
      const glance = await startGlance(ca, directory, lifecycle);
      const cluster = await createCluster(await installedBuild({ directory, signal }));
      lifecycle.onClose('the seeder', () => cluster.stop());
      const flags = [`--glance-ca-file=${caFile}`, '--cache-size=1TiB', '--min-free=0', '--origin-rate=unlimited'];
      const seeder = await startGlanceSeeder(cluster, glance.url, { token: TOKEN, flags });
      const all: Measurements[] = [];
      for (const [part, args] of Object.entries(formats)) {
        if (only.length > 0 && !only.includes(part)) continue;
        const content = await writeQcow2(image, sizeBytes, args, { signal });
        // Private images share no chunks, so each one is new to the seeder.
        const addImage = async (): Promise<string> => (await glance.add(content, { name: part })).id;
        const url = `${glance.url}/v2/images/${await addImage()}/file`;
        const candidates: Candidate[] = [
          { name: `seeder, ${part}`, run: async () => await timeSeeder(seeder, await addImage(), { signal }) },
          {
            name: `curl, SHA-512, qemu-img and sync, ${part}`,
            async run() {
              const sample = await runTimed(BASELINE, [caFile, url, target], { signal });
              await Promise.all([rm(target), rm(`${target}.part`)]);
              return sample;
            },
          },
        ];
        const results = resultsOf(await interleaved(candidates, options), sizeBytes);
        all.push({ results, ratios: ratiosOf([[part, results[0], results[1]]]), notRun: [] });
      }
      return reportOf(merged(all));
    } finally {
      await lifecycle.close();
      await rm(directory, { recursive: true, force: true });
    }
  },
};

async function timeSeeder(seeder: Seeder, image: string, { signal }: Abortable): Promise<Sample> {
  const { pid } = seeder.member().process;
  const measureCpu = async (): Promise<number> =>
    (await usageOfTree(pid)).cpuSeconds + (await cpuSecondsOfChildren(pid));
  const cpuBefore = await measureCpu();
  const beganMs = performance.now();
  await seeder.seed(image, { getsRawImage: false });
  await pollUntilSolved({ clock: systemClock, signal }, POLL, async () =>
    (await seeder.hasRawImage(image)) ? undefined : 'the seeder has not published the raw image',
  );
  return { seconds: (performance.now() - beganMs) / 1000, cpuSeconds: (await measureCpu()) - cpuBefore };
}

/** Writes an image whose disk compresses to about half its size. */
async function writeQcow2(
  path: string,
  sizeBytes: number,
  args: readonly string[],
  options: Abortable,
): Promise<Content> {
  function* disk(): Generator<Uint8Array> {
    yield Buffer.alloc(MIB);
    for (let at = MIB; at < sizeBytes; at += MIB)
      yield Buffer.from(Buffer.from(systemRandom.bytes(MIB / 2)).toString('hex'));
  }
  await writeFile(`${path}.raw`, disk());
  await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', ...args, `${path}.raw`, path], options);
  await rm(`${path}.raw`);
  const { size } = await stat(path);
  return {
    sizeBytes: size,
    *read() {
      using opened = new DisposableStack();
      const fd = opened.adopt(openSync(path, 'r'), closeSync);
      for (let at = 0; at < size; at += MIB) {
        const buffer = Buffer.allocUnsafe(MIB);
        yield buffer.subarray(0, readSync(fd, buffer));
      }
    },
  };
}
