import { spawnSync } from 'node:child_process';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { LoadTestError } from '../load-test-error.ts';
import { startTicksOf } from '../toolkit/process-usage.ts';
import { findCommand, runToEnd } from '../toolkit/processes.ts';

const NAMESPACES = '/run/netns';
let networks = 0;

/**
 * Names of namespaces and directories begin with the pid and the start time of their harness. Other harnesses use
 * this prefix to find and remove what a killed harness has left.
 */
export async function harnessPrefix(): Promise<string> {
  return `quarry-${process.pid}.${await startTicksOf(process.pid)}-`;
}

/** Returns the prefixes of harnesses that no longer run, from a list of names. */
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

/** Option of `nsenter` for a namespace. */
export function netOption(name: string): string {
  return `--net=${join(NAMESPACES, name)}`;
}

/** Removes the networks of killed harnesses. Calls `onError` for each network that remains. */
export async function removeStaleNetworks(
  deps: { readonly clock: Clock },
  onError: (error: Error) => void,
): Promise<void> {
  for (const prefix of await stalePrefixes(await namespacesOf('quarry-')))
    await removeNetwork(prefix, deps).catch(onError);
}

const REMOVE_TRIES = 5;

/** Kills the processes in all namespaces with this prefix, and removes the namespaces. */
export async function removeNetwork(prefix: string, { clock }: { readonly clock: Clock }): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    const names = await namespacesOf(prefix);
    if (names.length === 0) return;
    if (attempt > REMOVE_TRIES)
      throw new LoadTestError('STORM_PART_FAILED', `cannot remove the network namespaces ${names.join(', ')}`);
    await killAllIn(names, clock);
    const input = names.map((name) => `netns delete ${name}\n`).join('');
    await runToEnd(['ip', '-force', '-batch', '-'], { input }).catch(() => {}); // another run may remove them too
  }
}

async function namespacesOf(prefix: string): Promise<readonly string[]> {
  // The directory comes with the first namespace.
  return (await readdir(NAMESPACES).catch(() => [])).filter((name) => name.startsWith(prefix));
}

const KILL_TRIES = 100;

/** Repeats SIGKILL, because a process may start another one before it dies. */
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
  throw new LoadTestError('STORM_PART_FAILED', `processes ${(await processesIn(names)).join(', ')} do not die`);
}

/** Reads /proc once for all namespaces. `ip netns pids` reads it for each. */
async function processesIn(names: readonly string[]): Promise<readonly number[]> {
  // A process may end, and a namespace may be removed meanwhile.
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

/** Commands, and the Debian packages that contain them. */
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

/** Why this machine cannot have a storm network, and what to do; undefined if it can. */
export function whyNoTestNetwork(): string | undefined {
  if (process.platform !== 'linux') return 'network namespaces need Linux: use a Linux machine or a virtual machine';
  if (process.getuid?.() !== 0) return 'network namespaces need root: run it with sudo';
  const missing = Object.entries(NEEDED).filter(([command]) => findCommand(command) === undefined);
  if (missing.length > 0) {
    const packages = new Set(missing.map(([, name]) => name));
    return `${missing.map(([command]) => command).join(', ')} not found: install the packages ${[...packages].join(' and ')}`;
  }
  const { status, stderr } = spawnSync('unshare', ['--net', 'sh', '-c', TRIAL], { encoding: 'utf8' });
  if (status === 0) return undefined;
  const reason = stderr.trim().split('\n').join('; ');
  return `the kernel refuses a network namespace with veth, bridge and tbf (${reason}): in a container, add CAP_SYS_ADMIN and CAP_NET_ADMIN, else load the modules veth, bridge and sch_tbf`;
}
