/**
 * Records on every seeder when each host was last seen. The seeder that runs the tracker also adds connected hosts to
 * the host list.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Network } from '@quarry/network';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { tryJson } from '@quarry/runtime/schema';
import type { ClusterSetting, HostEntry, Member } from '@quarry/tracker';
import * as v from 'valibot';
import type { QuarrySwarm } from '../../cluster/quarry-swarm.ts';
import { createSaver } from '../../common/state-file.ts';
import type { Config } from '../../config/config.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { version } from '../../version.ts';

export interface Contacts {
  start(): void;
  /** Returns the time in Unix milliseconds, or null if this seeder has never seen the host. */
  lastContactMs(peer: string): number | null;
}

interface ContactDeps {
  readonly config: Pick<Config, 'node'>;
  readonly self: Pick<Member, 'peer'>;
  readonly swarm: Pick<QuarrySwarm, 'members' | 'tracker' | 'publishSetting'>;
  readonly network: Pick<Network, 'certificateOf' | 'hostOf'>;
  readonly operator: Pick<OperatorState, 'hosts'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

const EVERY_MS = 1000;
/**
 * Addresses are truncated to this length, because the address of a host that this seeder dialed can be a long DNS name.
 */
const MAX_ADDRESS_LENGTH = 64;
/**
 * Minimum interval between version updates for one host. Every host persists each new entry, so a host that keeps
 * reporting different versions must be rate-limited.
 */
const NEW_VERSION_AFTER_MS = 600_000;

export async function openContacts(deps: ContactDeps, lifecycle: Lifecycle): Promise<Contacts> {
  const { self, swarm, clock, logger } = deps;
  const path = join(deps.config.node.dataDirectory, 'contacts.json');
  // If the file is unreadable, only the last contact times of offline hosts are lost.
  const saved = tryJson(v.record(v.string(), v.number()), await readFile(path, 'utf8').catch(() => ''));
  const seenAtMs = new Map(Object.entries(saved ?? {}));
  const save = createSaver(deps, lifecycle, {
    path,
    what: 'last contact times',
    content: () => Object.fromEntries(seenAtMs),
  });
  let cancel = (): void => {};
  lifecycle.onClose('contact tracking', () => cancel());

  const round = async (): Promise<void> => {
    const members = [{ ...self, version }, ...swarm.members()];
    for (const { peer } of members) seenAtMs.set(peer, Math.floor(clock.wallMs()));
    save();
    if (swarm.tracker()?.peer === self.peer) for (const member of members) await listMember(deps, member);
  };
  const start = (): void =>
    void round()
      .catch((error: unknown) => logger.error('cannot add a host to the host list', { error }))
      .finally(() => {
        if (!lifecycle.signal.aborted) cancel = clock.after(EVERY_MS, start);
      });
  return { start, lastContactMs: (peer) => seenAtMs.get(peer) ?? null };
}

async function listMember(
  { swarm, network, operator, clock }: ContactDeps,
  member: Pick<Member, 'peer' | 'version'>,
): Promise<void> {
  const { peer } = member;
  const certificate = network.certificateOf(peer);
  if (!certificate) return;
  const { role, name, zone, isFromToken } = certificate;
  const known = operator.hosts.entries.get(peer);
  const address = known?.address ?? network.hostOf(peer)?.slice(0, MAX_ADDRESS_LENGTH) ?? '';
  const shown = { peer, role, name, zone, hasClusterKey: !isFromToken, address, version: member.version || 'unknown' };
  const entry = findNewEntry(known, shown, clock.wallMs());
  if (entry) await swarm.publishSetting({ ...entry, kind: 'host' });
}

/**
 * Returns the updated host list entry, or undefined if the known entry can be kept. A node without the cluster key can
 * change its name and zone only by joining again.
 */
export function findNewEntry(
  known: (HostEntry & Pick<ClusterSetting, 'issuedAtMs'>) | undefined,
  shown: HostEntry,
  wallMs: number,
): HostEntry | undefined {
  if (!known) return shown;
  const hasOtherFacts = known.name !== shown.name || known.zone !== shown.zone || known.role !== shown.role;
  if (shown.hasClusterKey && hasOtherFacts) return shown;
  const isDue = known.version === '' || wallMs - known.issuedAtMs >= NEW_VERSION_AFTER_MS;
  return isDue && known.version !== shown.version ? { ...known, version: shown.version } : undefined;
}
