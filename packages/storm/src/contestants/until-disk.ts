import { createHash } from 'node:crypto';
import { constants, existsSync } from 'node:fs';
import { link, mkdir, rename, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { createControlClient } from '@quarry/daemon';
import type { ControlClient } from '@quarry/daemon';
import type { Abortable } from '@quarry/runtime';
import type { StormUnshelve } from '@quarry/scenario';
import type { Contestant, Stage, WatchedProcess } from '../contestant.ts';
import { placeOf } from '../network/storm-network.ts';
import { baseOf, isKnown } from '../quarry/bring-holdings.ts';
import { runToEnd, startProcess } from '../toolkit/processes.ts';
import { daemonEnvironment, daemonFlags } from '../toolkit/start-daemon.ts';

/**
 * The same contestant, but an unshelve ends when the disk of the instance is ready. Images with a base image are
 * shelved as qcow2 by another host before the storm. Each host has the base images, as if other instances of them ran
 * there. Quarry prepares disks, and places the base files of compressed images (docs/unshelve.md). For the others,
 * Nova's qemu-img commands follow the download.
 */
export function untilDisk(contestant: Contestant): Contestant {
  return {
    ...contestant,
    about: `${contestant.about}; until the disk of the instance is ready`,
    needs: [...contestant.needs, 'qemu-img', 'openssl'],
    async prepare(stage) {
      const { storm, network, glance, note, signal } = stage;
      const files = [...stage.images.files];
      const hosts = await prepareHosts(stage);
      const attempt = await contestant.prepare({
        ...stage,
        images: { ...stage.images, files },
        nodeFlags: hosts.nodeFlags,
      });
      const shelve: typeof attempt.shelve = async (shelved, waiting) => {
        await attempt.shelve(shelved, waiting);
        await hosts.addInstance(shelved.image);
      };
      const users = new Map(storm.unshelves.map(({ image, host }) => [image, host]));
      for (const [image, host] of users) {
        const source = files[image];
        if (!source || baseOf(storm, image) === undefined) continue;
        note(`shelving an instance of ${source.name}`);
        const path = join(stage.directory, `${image}.qcow2`);
        await runToEnd(['qemu-img', 'convert', '-f', 'raw', '-O', 'qcow2', source.path, path], { signal });
        files[image] = { ...source, path };
        if (glance.id(image) === undefined) continue; // it is shelved during the storm
        const other = (host + 1) % storm.hosts.length;
        await shelve({ host: other, image, atMs: 0 }, { signal });
        await hosts.isPublished(other, image);
      }
      const disks = new Map<string, string>();
      const baseFiles = await hosts.lockBaseFiles();
      let [prepared, placed] = [0, 0];
      return {
        ...attempt,
        shelve,
        processes: () => [...attempt.processes(), ...hosts.placers],
        async unshelve(unshelve, file, waiting) {
          const own = { base: baseFiles.get(unshelve) ?? `${file}.base`, disk: `${file}.disk` };
          const nova = (await hosts.beginInstance(unshelve)) ?? own;
          const downloaded = new AbortController();
          const opening = openLikeNova(`${nova.base}.part`, stage, downloaded);
          await attempt.unshelve(unshelve, file, waiting).finally(() => downloaded.abort());
          await opening;
          const isPlaced = baseFiles.has(unshelve) && existsSync(`${nova.base}.part`);
          if (existsSync(nova.disk)) prepared += 1;
          else if (isPlaced) placed += 1;
          else await rename(file, `${nova.base}.part`);
          const isCompressed = baseFiles.has(unshelve) && !isPlaced;
          await makeDisk({ ...nova, isCompressed }, { ...waiting, prefix: placeOf(network, unshelve.host).prefix });
          disks.set(file, nova.disk);
        },
        async account(waiting) {
          if (prepared > 0) note(`${contestant.name} prepared ${prepared} of ${disks.size} disks`);
          if (baseFiles.size > 0) note(`${contestant.name} placed ${placed} of ${disks.size} base files`);
          // The harness compares these files with the images.
          for (const [file, disk] of disks) await runToEnd(['qemu-img', 'convert', '-O', 'raw', disk, file], waiting);
          return await attempt.account(waiting);
        },
      };
    },
  };
}

const POLL_MS = 10;

/**
 * Nova empties the file of its download when the headers arrive, and the placer waits for that. curl writes to another
 * file, so this function does it when the placer has made the file write-only. Never rejects.
 */
async function openLikeNova(part: string, { clock }: Stage, { signal }: Abortable): Promise<void> {
  while (!signal.aborted) {
    const found = await stat(part).catch(() => undefined);
    if (found && (found.mode & constants.S_IRUSR) === 0) return await truncate(part).catch(() => {});
    await clock.sleep(POLL_MS, { signal }).catch(() => {});
  }
}

/** Files of nova-compute. */
export interface NovaFiles {
  /** The image of the instance in `_base`. Its name during the download ends with `.part`. */
  readonly base: string;
  readonly disk: string;
  /** The original image of a shelved instance in `_base`. */
  readonly original?: string;
  /** Whether the download is a compressed qcow2 image. */
  readonly isCompressed?: boolean;
}

/**
 * Does what Nova does after its download: `images.fetch_to_raw`, `imagebackend.Qcow2`, `_rebase_original_qcow2_image`.
 * Shelved instances are qcow2 images unless Quarry has prepared their disks. The others are raw, or compressed.
 */
export async function makeDisk(
  { base, disk, original, isCompressed }: NovaFiles,
  running: Abortable & { readonly prefix?: readonly string[] },
): Promise<void> {
  const qemuImg = (...words: readonly string[]): Promise<unknown> => runToEnd(['qemu-img', ...words], running);
  const [part, converted] = [`${base}.part`, `${base}.converted`];
  await qemuImg('info', '--force-share', '--output=json', part);
  const isRaw = !isCompressed && (original === undefined || existsSync(disk));
  if (!isRaw) {
    // Like Nova, this bypasses the page cache if the file system can.
    const convert = (cache: string): Promise<unknown> =>
      qemuImg('convert', '-t', cache, '-O', 'raw', '-f', 'qcow2', part, converted);
    // Nova computes the hash during its download, so the conversion does not wait for it here.
    const hashing = isCompressed && runToEnd(['openssl', 'dgst', '-sha512', part], running);
    await Promise.all([convert('none').catch(() => convert('writeback')), hashing]);
    await rm(part);
  }
  await rename(isRaw ? part : converted, base);
  if (!existsSync(disk)) await qemuImg('create', '-f', 'qcow2', '-F', 'raw', '-b', base, disk);
  if (original !== undefined) await qemuImg('rebase', '-F', 'raw', '-b', original, disk);
}

/** Holds the lock until the storm is over. */
async function holdLock({ lifecycle, signal }: Stage, base: string): Promise<void> {
  const path = join(dirname(base), '..', 'locks', `nova-${basename(base)}`);
  await mkdir(dirname(path), { recursive: true });
  const holder = startProcess('a lock of Nova', ['flock', '--nonblock', '--no-fork', path, 'cat'], { signal });
  lifecycle.onClose(holder.name, () => holder.kill());
  holder.write('locked');
  await holder.findLine(() => true, { signal });
}

const NOVA_PORT = 8774;
/** A flavor without a size accepts each snapshot. */
const UNSHELVING = {
  'OS-EXT-STS:vm_state': 'shelved_offloaded',
  'OS-EXT-STS:task_state': 'spawning',
  flavor: { disk: 0 },
};

/** Makes the directories of nova-compute on each host, and starts a server that answers like the API of Nova. */
async function prepareHosts(stage: Stage): Promise<{
  readonly nodeFlags: NonNullable<Stage['nodeFlags']>;
  readonly placers: readonly WatchedProcess[];
  /** Brings an instance to the point where Nova downloads its snapshot. Undefined if the image is no snapshot. */
  beginInstance(unshelve: StormUnshelve): Promise<NovaFiles | undefined>;
  /**
   * Takes Nova's lock of the base file for each download of a compressed image: the placer looks for it. Returns the
   * paths of these files.
   */
  lockBaseFiles(): Promise<ReadonlyMap<StormUnshelve, string>>;
  /** Nova starts an instance from the image, whose record in Glance names the instance. */
  addInstance(image: number): Promise<void>;
  /** Resolves when other hosts can find an image that was shelved on this host. */
  isPublished(host: number, image: number): Promise<void>;
}> {
  const { storm, network, glance, images, directory, lifecycle, signal } = stage;
  const instances = new Map<number, string>();
  const servers = join(directory, 'nova', 'v2.1', 'servers');
  const instancesPath = (host: number): string => join(directory, `i${host}`);
  const cached = (host: number, image: number): string => {
    const name = createHash('sha1').update(glance.id(image) ?? `image ${image}`);
    return join(instancesPath(host), '_base', name.digest('hex'));
  };
  const originals = new Set([...storm.images.keys()].flatMap((image) => baseOf(storm, image) ?? []));
  const compressed = storm.unshelves.filter(({ image }) => images.files[image]?.rawPath !== undefined);
  await mkdir(servers, { recursive: true });
  for (const host of storm.hosts.keys()) {
    await mkdir(join(instancesPath(host), '_base'), { recursive: true });
    for (const image of originals) await link(images.files[image]?.path ?? '', cached(host, image));
  }
  const { address, prefix } = network.origin;
  const words = ['python3', '-m', 'http.server', '--bind', address, '--directory', join(directory, 'nova')];
  const api = startProcess('the API of Nova', [...words, String(NOVA_PORT)], { signal, prefix });
  lifecycle.onClose('the API of Nova', () => api.kill());
  const nodes = new Map<number, Pick<ControlClient, 'call'>>();
  const placers: WatchedProcess[] = [];
  return {
    placers,
    nodeFlags(host, script) {
      const [control, placer] = [join(directory, `c${host}`), join(directory, `p${host}`)];
      if (!nodes.has(host)) {
        const settings = ['--nova-set', `instances_path=${instancesPath(host)}`];
        const command = [process.execPath, ...daemonFlags, script, 'placer', '--listen', placer, ...settings];
        const env = { PATH: process.env.PATH, ...daemonEnvironment };
        const running = startProcess(`the placer of host ${host}`, command, { signal, env });
        placers.push({ pid: running.pid, host });
        lifecycle.onClose('a placer', () => running.stop());
        nodes.set(host, createControlClient(control));
      }
      const nova = ['--unshelve-nova', `http://${address}:${NOVA_PORT}/v2.1`, '--unshelve-placer', placer];
      const bases = compressed.length > 0 ? ['--unshelve-base-files', 'whole'] : [];
      return ['--socket', control, '--unshelve-instances', instancesPath(host), ...nova, ...bases];
    },
    async lockBaseFiles() {
      const paths = new Map(compressed.map((unshelve) => [unshelve, cached(unshelve.host, unshelve.image)]));
      for (const path of paths.values()) await holdLock(stage, path);
      return paths;
    },
    async isPublished(host, image) {
      const client = nodes.get(host);
      if (client) await isKnown(stage, { name: `n${host}`, client }, glance.id(image) ?? '');
    },
    async beginInstance({ host, image }) {
      const original = baseOf(storm, image);
      const instance = instances.get(image);
      if (original === undefined || instance === undefined) return undefined;
      const [base, own] = [cached(host, image), join(instancesPath(host), instance)];
      const disk = join(own, 'disk');
      await mkdir(own, { recursive: true });
      await writeFile(`${disk}.info`, JSON.stringify({ [disk]: 'qcow2' }));
      return { base, disk, original: cached(host, original) };
    },
    async addInstance(image) {
      const id = glance.id(image);
      const request = ['curl', '-sSf', '-H', `X-Auth-Token: ${glance.token}`, `${glance.url}/v2/images/${id}`];
      const { stdout } = await runToEnd(request, { signal, prefix });
      const { instance_uuid: instance } = JSON.parse(stdout) as { readonly instance_uuid: string };
      instances.set(image, instance);
      await writeFile(
        join(servers, instance),
        JSON.stringify({ server: { id: instance, image: { id }, ...UNSHELVING } }),
      );
    },
  };
}
