import { constants } from 'node:fs';
import { copyFile } from 'node:fs/promises';
import { runToEnd, shelveSnapshot, type Place, type RunningProcess } from '@quarry/rig';
import { unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { StormShelve } from '@quarry/scenario';
import type { ProcessFault, RunContext } from '../download-method.ts';

/**
 * Tracks each host's processes and image cache for download methods other than Quarry, so that injected faults affect
 * both.
 */
export interface HostClients {
  /** Runs a client command on the host to completion and returns its output. */
  run(host: number, command: readonly string[], options: Abortable): Promise<string>;
  /** Registers a peer process that runs until the storm ends. */
  add(host: number, peer: RunningProcess): void;
  /**
   * Resolves once the image is in `file`. Like Nova's image cache, it calls `fetch` only if the image is neither cached
   * on the host nor being downloaded.
   */
  ensureImage(
    what: { readonly host: number; readonly image: number; readonly file: string },
    fetch: () => Promise<unknown>,
    options: Abortable,
  ): Promise<void>;
  /** Kills all of the host's processes and clears its image cache. Resolves once the processes have exited. */
  kill(host: number): Promise<void>;
  /** Suspends or resumes all of the host's processes. A process that starts on a stalled host is suspended too. */
  setStalled(host: number, isStalled: boolean): void;
}

export function createHostClients(places: readonly Place[]): HostClients {
  const hosts = places.map((place) => ({
    place,
    peers: new Set<RunningProcess>(),
    clients: new Set<number>(),
    /** Cached file path by image index. Resolves to undefined if the download failed. */
    images: new Map<number, Promise<string | undefined>>(),
    killController: new AbortController(),
    isStalled: false,
  }));
  const hostAt = (index: number): (typeof hosts)[number] => {
    const host = hosts[index];
    if (!host) throw new RangeError(`the scenario has no host ${index}`);
    return host;
  };
  return {
    async run(index, command, { signal }) {
      const host = hostAt(index);
      let pid: number | undefined;
      const onStart = (started: number): void => {
        pid = started;
        host.clients.add(started);
        if (host.isStalled) process.kill(started, 'SIGSTOP');
      };
      const ends = AbortSignal.any([signal, host.killController.signal]);
      try {
        return (await runToEnd(command, { signal: ends, prefix: host.place.prefix, onStart })).stdout;
      } finally {
        if (pid !== undefined) host.clients.delete(pid);
      }
    },
    add(index, peer) {
      const host = hostAt(index);
      host.peers.add(peer);
      if (host.isStalled) peer.signal('SIGSTOP');
      void peer.ended.catch(() => {}).then(() => host.peers.delete(peer)); // the exit status is irrelevant here
    },
    async ensureImage({ host, image, file }, fetch, abortOptions) {
      const { images } = hostAt(host);
      for (;;) {
        const other = images.get(image);
        if (!other) {
          const mine = fetch();
          const kept = mine.then(
            () => file,
            () => void images.delete(image),
          );
          images.set(image, kept);
          await mine;
          return;
        }
        const path = await unlessAborted(other, abortOptions);
        if (path !== undefined) return await copyFile(path, file, constants.COPYFILE_FICLONE);
      }
    },
    async kill(index) {
      const host = hostAt(index);
      host.killController.abort(new Error('the host was killed'));
      host.killController = new AbortController();
      host.images.clear();
      await Promise.all([...host.peers].map((peer) => peer.kill()));
    },
    setStalled(index, isStalled) {
      const host = hostAt(index);
      host.isStalled = isStalled;
      const signal = isStalled ? 'SIGSTOP' : 'SIGCONT';
      for (const peer of host.peers) peer.signal(signal);
      for (const pid of host.clients) process.kill(pid, signal);
    },
  };
}

/**
 * Injects a fault into a host's client processes. Returns false for faults that apply only to Quarry's daemons or the
 * simulator.
 */
export async function faultOnHosts(
  { clock, lifecycle }: Pick<RunContext, 'clock' | 'lifecycle'>,
  clients: HostClients,
  fault: ProcessFault,
): Promise<boolean> {
  switch (fault.kind) {
    case 'kill':
      await clients.kill(fault.host);
      return true;
    case 'stall':
      clients.setStalled(fault.host, true);
      if (fault.untilMs < Infinity) {
        const resume = (): void => clients.setStalled(fault.host, false);
        lifecycle.onClose('the stall timer', clock.after(fault.untilMs - fault.atMs, resume));
      }
      return true;
    case 'restart':
    case 'malicious':
    case 'seedersLeave':
    case 'slowCpu':
      return false;
  }
}

/** Uploads an image from the host to Glance, as Nova does without Quarry. */
export async function shelveFromHost(
  { glance, images }: Pick<RunContext, 'glance' | 'images'>,
  clients: HostClients,
  { host, image }: StormShelve,
  abortOptions: Abortable,
): Promise<void> {
  const source = images.files[image];
  if (!source) throw new RangeError(`the scenario has no image ${image}`);
  const curl = (args: readonly string[]): Promise<string> => clients.run(host, ['curl', ...args], abortOptions);
  const { url, token } = glance;
  glance.setId(image, await shelveSnapshot(curl, { name: source.name, file: source.path, glanceUrl: url, token }));
}
