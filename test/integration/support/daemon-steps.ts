// Steps and questions that tests of any cluster share.
import { showStatus, type DaemonStatus } from '@quarry/daemon';
import { readMetric, runInProcess, until, type GatewayNode, type Member, type Outcome } from '@quarry/rig';
import { expect } from 'vitest';
import type { GlanceImage } from './small-glance.ts';

/** A node or a seeder. */
export type Daemon = Pick<Member, 'id' | 'address' | 'client' | 'directory'>;

export function attemptOn({ directory }: Pick<Daemon, 'directory'>, ...args: string[]): Promise<Outcome> {
  return runInProcess([...args, '--data', directory]);
}

/** Runs a command that must succeed, and resolves to its output. */
export async function runOn(daemon: Pick<Daemon, 'directory'>, ...args: string[]): Promise<string> {
  const { code, out, err } = await attemptOn(daemon, ...args);
  expect(code, `${args.join(' ')}: ${out}${err}`).toBe(0);
  return out;
}

export function statusOf({ client }: Pick<Daemon, 'client'>): Promise<DaemonStatus> {
  return client.call(showStatus);
}

export function usesTracker(daemon: Pick<Daemon, 'client'>, peer: string): Promise<void> {
  return until(async () => (await statusOf(daemon)).tracker?.peer === peer);
}

export function hasMembers(daemon: Daemon, count: number): Promise<void> {
  return until(async () => (await statusOf(daemon)).members === count);
}

/** Returns the number of bytes that a node has read from Glance. */
export function originBytesOf(node: Daemon): Promise<number> {
  return readMetric(node, 'quarry_origin_egress_bytes_total');
}

/** Downloads an image as Nova does. Rejects if the download is interrupted. */
export async function downloadsCorrectly({ url }: GatewayNode, { id, bytes }: GlanceImage): Promise<boolean> {
  const response = await fetch(`${url}/v2/images/${id}/file`, { headers: { 'x-auth-token': 'token' } });
  return bytes.equals(await response.bytes());
}
