/** `quarry doctor`: finds what is wrong with this host, and says what to do about it. `examine.ts` lists the checks. */
import type { HealthView } from '@quarry/console';
import type { Core, Feature } from '../../node/node.ts';
import { limitsOf } from '../../operator/limits.ts';
import { version } from '../../version.ts';
import { examineHost, showHealth } from './api.ts';
import { addCommands } from './cli.ts';
import type { DaemonFacts } from './patient.ts';

/** The console polls in every open browser. Glance is not asked each time. */
const MAX_AGE_MS = 15_000;

export const doctor: Feature = {
  name: 'doctor',
  addCommands,
  async open(node) {
    const { config, self, clock, random } = node;
    const startedMs = clock.now();
    const examine = async (isThorough: boolean, signal?: AbortSignal): Promise<HealthView> => {
      const checks = await import('./examine.ts');
      const daemon = { ...(await factsOf(node)), uptimeMs: clock.now() - startedMs, checks: node.checks };
      return await checks.examine(
        { config, role: self.role, clock, random, keys: checks.keyReader, root: '/', daemon },
        { signal, isThorough },
      );
    };
    let last: { readonly atMs: number; readonly health: Promise<HealthView> } | undefined;

    node.serve(examineHost, ({ args, signal }) => examine(args.isThorough === true, signal));
    node.serve(showHealth, () => {
      if (!last || clock.now() - last.atMs > MAX_AGE_MS) last = { atMs: clock.now(), health: examine(false) };
      return last.health;
    });
  },
};

async function factsOf({ config, store, swarm, network, libp2p, networkFigures }: Core) {
  const { members, banned } = swarm.status();
  const { bulkConnections, bulkFallbacks } = networkFigures();
  const peers = libp2p.peers();
  const versions = new Map<string, string>();
  for (const [peer, found] of await Promise.all(peers.map(async (id) => [id, await libp2p.findVersion(id)] as const)))
    if (found !== undefined) versions.set(peer, found);
  const { storedBytes, pinnedPacks } = store.usage();
  return {
    version,
    addresses: network.addresses(),
    members,
    connectedPeers: peers.length,
    versions,
    connections: libp2p.connections(),
    strangers: libp2p.strangers(),
    unreachable: libp2p.unreachable(),
    banned,
    bulkConnections,
    bulkFallbacks,
    limits: limitsOf(swarm.rates()),
    originBudget: swarm.figures().originBudget,
    storedBytes,
    maxBytes: config.store.maxBytes,
    pinnedPacks,
  } satisfies Omit<DaemonFacts, 'uptimeMs' | 'checks'>;
}
