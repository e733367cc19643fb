import { randomUUID } from 'node:crypto';
import { resolve as resolvePath } from 'node:path';
import { fileURLToPath } from 'node:url';
import { serviceEnvironment } from './service-environment.ts';
import type { Identity } from './keystone-client.ts';
import { startPythonProcess, type PythonProcess } from './python-process.ts';

/** A client that runs Nova's own image code. Each call runs in a separate process, so calls can run concurrently. */
export interface NovaClient {
  /** Returns Nova's image operations with `[glance] endpoint_override = <endpoint>`, using the token of `identity`. */
  at(endpoint: string, identity: Identity, config?: NovaConfig): NovaImages;
  stop(): Promise<void>;
}

/** Additional Nova configuration options, keyed by group and name. */
export type NovaConfig = Readonly<Record<string, Readonly<Record<string, string | number | boolean>>>>;

/** Nova's image operations. Failed operations reject with a NovaError. */
export interface NovaImages {
  show(image: string): Promise<Record<string, unknown>>;
  download(image: string, path: string): Promise<void>;
  /**
   * Runs the conductor and compute steps that download the image to a raw file at `path`. Then deletes the image,
   * unless `how.delete` is false.
   */
  unshelve(image: string, path: string, how?: { readonly delete?: boolean }): Promise<void>;
  /** Runs the API and compute steps that shelve an instance created from the image `base`. Returns the snapshot ID. */
  shelve(snapshot: Snapshot): Promise<string>;
  delete(image: string): Promise<void>;
  /**
   * Runs the libvirt driver steps that create the root disk of an unshelved instance. `config` must set
   * `instances_path`.
   */
  unshelveDisk(instance: ShelvedInstance): Promise<UnshelvedDisk>;
  /** Runs the libvirt driver steps that create a new instance's root disk or kernel. Returns the path of that file. */
  spawnDisk(disk: { readonly instance: string; readonly image: string; readonly isKernel?: boolean }): Promise<string>;
}

export interface ShelvedInstance {
  readonly instance: string;
  /** ID of the snapshot created when the instance was shelved. */
  readonly snapshot: string;
  /** ID of the image that the instance was created from. */
  readonly base: string;
  /** Root disk size of the instance's flavor. */
  readonly diskBytes: number;
}

export interface UnshelvedDisk {
  readonly path: string;
  /** Nova's operations on the snapshot's base file and on the disk, in order. Example: `qemu-img rebase disk`. */
  readonly calls: readonly string[];
}

export interface Snapshot {
  readonly path: string;
  readonly base: string;
  readonly name: string;
  readonly instance: string;
  readonly format: 'raw' | 'qcow2';
  /** Path of a file to which the new image's ID is written before the upload starts. */
  readonly created?: string;
}

export { PythonError as NovaError } from './python-process.ts';

const script = fileURLToPath(new URL('nova-client.py', import.meta.url));

/**
 * Returns the Python that has Nova, and its environment. QUARRY_NOVA selects a directory from build-sid-nova.sh instead
 * of this machine's Nova and qemu-img.
 */
export function findNova(dir: string): { readonly python: string; readonly usual: Record<string, string> } {
  const usual = serviceEnvironment(dir);
  const tree = process.env.QUARRY_NOVA;
  if (!tree) return { python: '/usr/bin/python3', usual };
  const launchers = resolvePath(tree, 'usr/launchers');
  return { python: `${launchers}/python3`, usual: { ...usual, PATH: `${launchers}:${usual.PATH}` } };
}

/** Importing Nova takes seconds, so the clients of an unchanged Nova share one process, started on first use. */
let shared: PythonProcess | undefined;

/**
 * Starts the client. `dir` is Nova's home directory, `environment` can add plugins or set NOVA_CHANGE (see the script),
 * and `prefix` is a wrapper command such as `nsenter`. With either of those, the client imports Nova again.
 */
export async function startNovaClient(
  dir: string,
  environment: Readonly<Record<string, string>> = {},
  prefix: readonly string[] = [],
): Promise<NovaClient> {
  const { python, usual } = findNova(dir);
  const PYTHONPATH = [usual.PYTHONPATH, environment.PYTHONPATH ?? []].flat().join(':');
  const start = () => startPythonProcess([...prefix, python, script], { ...usual, ...environment, PYTHONPATH });
  const own = Object.keys(environment).length + prefix.length === 0 ? undefined : start();
  const client = randomUUID();
  const killCommands = async (nova?: PythonProcess): Promise<unknown> => await nova?.call({ do: 'stop', client });
  await killCommands(own); // there are none yet, but the answer shows that Nova has been imported
  return {
    at(endpoint, identity, config = {}) {
      const call = (what: string, parameters: object): Promise<unknown> =>
        (own ?? (shared ??= start())).call({ do: what, client, dir, endpoint, identity, config, ...parameters });
      return {
        show: async (image) => (await call('show', { image })) as Record<string, unknown>,
        async download(image, path) {
          await call('download', { image, path });
        },
        async unshelve(image, path, how = {}) {
          await call('unshelve', { image, path, ...how });
        },
        shelve: async (snapshot) => ((await call('shelve', snapshot)) as { image: string }).image,
        async delete(image) {
          await call('delete', { image });
        },
        unshelveDisk: async (instance) => (await call('unshelve_disk', instance)) as UnshelvedDisk,
        spawnDisk: async (disk) => (await call('spawn_disk', disk)) as string,
      };
    },
    async stop() {
      await (own ? own.kill() : killCommands(shared));
    },
  };
}
