import { spawnSync } from 'node:child_process';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { PartError } from '../system/part-error.ts';
import { startTicksOf } from '../system/process-usage.ts';
import { findCommand, runToEnd } from '../system/processes.ts';

const NAMESPACES = '/run/netns';
let networks = 0;

/**
 * Returns the prefix for this harness's namespaces and directories. It contains the harness's PID and start time, so
 * that a later run can find and remove whatever a killed harness left behind.
 */
export async function harnessPrefix(): Promise<string> {
  return `quarry-${process.pid}.${await startTicksOf(process.pid)}-`;
}

/** Returns the prefixes among `names` that belong to harnesses that are no longer running. */
export async function stalePrefixes(names: readonly string[]): Promise<readonly string[]> {
  const stale = new Set<string>();
  for (const name of names) {
    const [prefix, pid, startTicks] = /^quarry-(\d+)\.(\d+)-/.exec(name) ?? [];
    if (prefix !== undefined && (await startTicksOf(Number(pid))) !== startTicks) stale.add(prefix);
  }
  return [...stale];
}

export async function newNetworkPrefix(): Promise<string> {
  networks += 1;
  return `${await harnessPrefix()}${networks}-`;
}

/** Returns the `nsenter` option that enters a network namespace. */
export function netOption(name: string): string {
  return `--net=${join(NAMESPACES, name)}`;
}

/** Removes the networks of killed harnesses, and calls `onError` for each one that cannot be removed. */
export async function removeStaleNetworks(
  deps: { readonly clock: Clock },
  onError: (error: Error) => void,
): Promise<void> {
  for (const prefix of await stalePrefixes(await namespacesOf('quarry-')))
    await removeNetwork(prefix, deps).catch(onError);
}

const REMOVE_TRIES = 5;

/** Kills the processes in all namespaces with this prefix, then removes the namespaces. */
export async function removeNetwork(prefix: string, { clock }: { readonly clock: Clock }): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    const names = await namespacesOf(prefix);
    if (names.length === 0) return;
    if (attempt > REMOVE_TRIES) throw new PartError(`cannot remove the network namespaces ${names.join(', ')}`);
    await killAllIn(names, clock);
    const input = names.map((name) => `netns delete ${name}\n`).join('');
    await runToEnd(['ip', '-force', '-batch', '-'], { input }).catch(() => {}); // another run may have removed them
  }
}

async function namespacesOf(prefix: string): Promise<readonly string[]> {
  // The directory does not exist until the first namespace is created.
  return (await readdir(NAMESPACES).catch(() => [])).filter((name) => name.startsWith(prefix));
}

const KILL_TRIES = 100;

/** Sends SIGKILL repeatedly, because a process can spawn a child before it dies. */
async function killAllIn(names: readonly string[], clock: Clock): Promise<void> {
  for (let attempt = 0; attempt < KILL_TRIES; attempt += 1) {
    const pids = await processesIn(names);
    if (pids.length === 0) return;
    for (const pid of pids) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch (error) {
        if (errorCode(error) !== 'ESRCH') throw error;
      }
    }
    await clock.sleep(20);
  }
  throw new PartError(`processes ${(await processesIn(names)).join(', ')} are still running after SIGKILL`);
}

/** Scans /proc once for all namespaces, whereas `ip netns pids` would scan it once per namespace. */
async function processesIn(names: readonly string[]): Promise<readonly number[]> {
  // A process can exit, or a namespace can be removed, during the scan.
  const inodeOf = async (path: string): Promise<number | undefined> => (await stat(path).catch(() => undefined))?.ino;
  const inodes = new Set(await Promise.all(names.map((name) => inodeOf(join(NAMESPACES, name)))));
  const pids: number[] = [];
  for (const entry of await readdir('/proc')) {
    if (!/^\d+$/.test(entry) || Number(entry) === process.pid) continue;
    const inode = await inodeOf(`/proc/${entry}/ns/net`);
    if (inode !== undefined && inodes.has(inode)) pids.push(Number(entry));
  }
  return pids;
}

/** Maps each required command to the Debian package that provides it. */
const NEEDED = {
  ip: 'iproute2',
  tc: 'iproute2',
  bridge: 'iproute2',
  nsenter: 'util-linux',
  setpriv: 'util-linux',
  unshare: 'util-linux',
};

const TRIAL = [
  'ip link add name va type veth peer name vb',
  'ip link add name br type bridge',
  'tc qdisc add dev va root tbf rate 1mbit burst 10kb limit 100kb',
].join(' && ');

/** Returns why this machine cannot create a test network and how to fix that, or undefined if it can. */
export function whyNoTestNetwork(): string | undefined {
  if (process.platform !== 'linux') return 'network namespaces require Linux: use a Linux machine or VM';
  if (process.getuid?.() !== 0) return 'network namespaces require root: put sudo env "PATH=$PATH" before the command';
  const missing = Object.entries(NEEDED).filter(([command]) => findCommand(command) === undefined);
  if (missing.length > 0) {
    const packages = new Set(missing.map(([, name]) => name));
    return `${missing.map(([command]) => command).join(', ')} not found: install the packages ${[...packages].join(' and ')}`;
  }
  const { status, stderr } = spawnSync('unshare', ['--net', 'sh', '-c', TRIAL], { encoding: 'utf8' });
  if (status === 0) return undefined;
  const reason = stderr.trim().split('\n').join('; ');
  return `cannot create a network namespace with veth, bridge and tbf (${reason}): in a container, add CAP_SYS_ADMIN and CAP_NET_ADMIN; otherwise load the veth, bridge and sch_tbf kernel modules`;
}
