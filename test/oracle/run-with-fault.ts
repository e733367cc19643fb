import { existsSync, watch } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import type { Identity } from '@quarry/rig/openstack';
import type { Fault } from './model.ts';
import type { Host } from './start-hosts.ts';
import type { NovaCall } from './start-nova-compute.ts';
import type { Site } from './world.ts';

export interface Attempt {
  readonly call: NovaCall;
  readonly host: Host;
  readonly identity: Identity;
  readonly fault?: Fault | undefined;
}

export interface Outcome {
  /** The reason the call failed, or undefined if it succeeded. */
  readonly error: string | undefined;
  /** Whether the fault's event occurred and its victim was killed. */
  readonly faultFired: boolean;
}

/**
 * Runs a Nova call and kills the fault's victim when the fault's event occurs. The victim is then restarted, as it
 * would be by systemd. Only faults on `file` events can fire slightly later from one run to the next, because Nova and
 * Quarry do not pause at those events.
 */
export async function runWithFault(
  { nova, api, seeder }: Site,
  { call, host, identity, fault }: Attempt,
): Promise<Outcome> {
  const settings = { ...host.novaOptions, instancesPath: host.instancesPath, endpoint: host.endpoint(), identity };
  if (!fault) return { error: await nova.run(call, settings), faultFired: false };

  let killed: Promise<void> | undefined;
  let restarted: Promise<unknown> | undefined;
  const killVictim = async ({ victim, waitsForRestart } = fault): Promise<void> => {
    if (victim === 'nova') return nova.kill();
    await (victim === 'seeder' ? seeder?.kill() : host.kill(victim));
    restarted = Promise.all([seeder?.start(), host.start()]); // Nova may block on a lazy file
    restarted.catch(() => {}); // awaited below
    if (waitsForRestart) await restarted;
  };
  const kill = (): Promise<void> => (killed ??= killVictim());
  let events = 0;
  const count = async (): Promise<void> => {
    events += 1;
    if (events === fault.n) await kill();
  };
  const names = fault.event === 'file' && call.do === 'spawn' ? ['_base', call.server.id] : ['_base'];
  const directories = fault.event === 'file' ? names.map((name) => join(host.instancesPath, name)) : [];
  for (const directory of directories) await mkdir(directory, { recursive: true });
  const own = join(host.instancesPath, '_base', 'quarry');
  if (fault.event === 'file' && existsSync(own)) directories.push(own);
  // The number of writes to a file depends on timing, so count only the first modification of each file.
  const changed = new Set<string | null>();
  const watchers = directories.map((directory) =>
    watch(directory, (type, name) => {
      if (type === 'change' && changed.has(name)) return;
      if (type === 'change') changed.add(name);
      void count();
    }),
  );
  if (fault.event === 'request') api.onRequest = count;
  const pauseAtCall = fault.event === 'call' ? fault.n : undefined;
  let error = await nova.run(call, { ...settings, pauseAtCall, onPause: kill }).finally(() => {
    api.onRequest = undefined;
    for (const watcher of watchers) watcher.close();
  });
  if (fault.event === 'end') {
    await kill();
    if (fault.victim === 'nova') error ??= 'nova-compute was killed before it recorded the result';
  }
  await killed;
  await restarted;
  return { error, faultFired: killed !== undefined };
}
