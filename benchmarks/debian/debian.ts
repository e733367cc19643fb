// Counts the bytes that Quarry, rsync and zstd transfer to bring real Debian snapshots to a host that already has their
// base image.
import { copyFile, mkdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { createCluster, findCommand, runToEnd, type Cluster } from '@quarry/rig';
import { formatBytes } from '@quarry/runtime';
import type { FetchToFileReport } from '../../packages/daemon/src/features/fetch/fetch-image.ts';
import { alignColumns } from '../bench.ts';
import type { Bench } from '../bench.ts';
import { checkSame } from '../files.ts';
import { installedBuild, NO_RAW_IMAGES } from '../installed-build.ts';

const BASE = 'base.qcow2';
/** The snapshots that build-images.sh creates. */
const SNAPSHOTS = ['first-boot', 'packages', 'database'] as const;
const COMMANDS = ['debootstrap', 'qemu-img', 'mkfs.ext4', 'rsync', 'zstd'];
/** Slow enough that the sender decides to compress. */
const SLOW_LINK = '100Mbit/s';

const headings = {
  snapshotBytes: 'snapshot',
  quarryBytes: 'Quarry',
  quarrySlowLinkBytes: `Quarry at ${SLOW_LINK}`,
  rsyncBytes: 'rsync',
  rsyncCompressedBytes: 'rsync -z',
  zstdBytes: 'zstd -3',
  zstdPatchBytes: 'zstd --patch-from',
} as const;
type Sizes = Readonly<Record<keyof typeof headings, number>>;

interface Setup {
  readonly root: string;
  readonly images: string;
  readonly signal: AbortSignal;
}

export const debian: Bench = {
  about: 'bytes transferred for real Debian snapshots, compared with rsync and zstd',
  parts: [],
  async run({ directory, signal, notify }) {
    checkRequirements();
    const root = join(directory, 'debian');
    const setup = { root, images: join(root, 'images'), signal };
    await mkdir(root);
    notify('building a Debian image and its snapshots, which takes about five minutes');
    const namespaces = ['unshare', '--mount', '--pid', '--kill-child', '--mount-proc'];
    await runToEnd([...namespaces, join(import.meta.dirname, 'build-images.sh'), root], { signal });

    await using cluster = await createCluster({ ...(await installedBuild({ directory: root, signal })), root });
    const files = [BASE, ...SNAPSHOTS.map((name) => `${name}.qcow2`)];
    const origin = ['--origin=directory', `--origin-path=${setup.images}`, `--upload-rate=${SLOW_LINK}`];
    const seeder = await cluster.startSeeder(files, [NO_RAW_IMAGES, ...origin]);
    const measured = new Map<string, Sizes>();
    for (const name of SNAPSHOTS) {
      notify(`transferring the snapshot "${name}"`);
      const file = `${name}.qcow2`;
      const ours = await measureQuarry(setup, cluster, seeder.address, file);
      measured.set(name, { ...ours, ...(await measureOthers(setup, file)) });
    }
    return { text: tableOf(measured), stats: statsOf(measured) };
  },
};

function checkRequirements(): void {
  if (process.getuid?.() !== 0) throw new Error('The debian benchmark requires root, because it mounts disk images.');
  const missing = COMMANDS.filter((name) => !findCommand(name));
  if (missing.length > 0) throw new Error(`Not installed: ${missing.join(', ')}. Run benchmarks/install-peers.sh.`);
}

/** Uses a new node for each snapshot, so that it shares chunks only with the base image. */
async function measureQuarry({ root, images, signal }: Setup, cluster: Cluster, seederAddress: string, file: string) {
  const received = join(root, 'received');
  const { process: node, directory: data } = await cluster.startNode('node', [
    NO_RAW_IMAGES,
    `--bootstrap=${seederAddress}`,
  ]);
  const fetch = async (name: string): Promise<FetchToFileReport> => {
    const command = [
      process.execPath,
      ...cluster.programOf('command').command,
      'fetch',
      name,
      received,
      '--overwrite',
      '--json',
      `--data=${data}`,
    ];
    const { stdout } = await runToEnd(command, { signal });
    await checkSame(join(images, name), received, signal);
    return JSON.parse(stdout) as FetchToFileReport;
  };
  try {
    await fetch(BASE);
    const { bytesBySource, wireBytesBySource } = await fetch(file);
    return { quarryBytes: bytesBySource.seeder, quarrySlowLinkBytes: wireBytesBySource.seeder };
  } finally {
    await node.stop();
    await rm(data, { recursive: true });
  }
}

async function measureOthers({ root, images, signal }: Setup, file: string) {
  const [base, snapshot, received] = [join(images, BASE), join(images, file), join(root, 'received')];
  const sizeOf = async (path: string): Promise<number> => (await stat(path)).size;
  const compress = async (...options: string[]): Promise<number> => {
    await runToEnd(['zstd', '-3', '--force', '--quiet', ...options, snapshot, '-o', received], { signal });
    return await sizeOf(received);
  };
  const synchronize = async (...options: string[]): Promise<number> => {
    await copyFile(base, received);
    const delta = ['--no-whole-file', '--ignore-times', '--stats', '--no-human-readable'];
    const { stdout } = await runToEnd(['rsync', ...delta, ...options, snapshot, received], { signal });
    await checkSame(snapshot, received, signal);
    const totals = /^sent (\d+) bytes +received (\d+) bytes/m.exec(stdout);
    if (!totals) throw new Error(`rsync printed no totals: ${stdout}`);
    return Number(totals[1]) + Number(totals[2]);
  };
  return {
    snapshotBytes: await sizeOf(snapshot),
    rsyncBytes: await synchronize(),
    rsyncCompressedBytes: await synchronize('-z'),
    zstdBytes: await compress(),
    zstdPatchBytes: await compress(`--patch-from=${base}`),
  };
}

function tableOf(measured: ReadonlyMap<string, Sizes>): string {
  const keys = Object.keys(headings) as (keyof Sizes)[];
  const rows = [...measured].map(([name, sizes]) => [name, ...keys.map((key) => formatBytes(sizes[key]))]);
  return alignColumns([['', ...Object.values(headings)], ...rows]).join('\n');
}

/** Returns the sizes under keys such as `packages.rsyncBytes`. */
function statsOf(measured: ReadonlyMap<string, Sizes>): Readonly<Record<string, number>> {
  const entries = [...measured].flatMap(([name, sizes]) =>
    Object.entries(sizes).map(([key, bytes]) => [`${name}.${key}`, bytes] as const),
  );
  return Object.fromEntries(entries);
}
