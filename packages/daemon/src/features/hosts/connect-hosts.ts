/** The seeder side of `quarry hosts` and `quarry hosts approve`. */
import type { ListedHost } from '@quarry/summaries';
import { digestHex } from '@quarry/content';
import type { PeerId } from '@quarry/content';
import type { PinStatus } from '@quarry/pins';
import { createLifecycle, createSemaphore } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import { requestFromEach } from '../../common/timeouts.ts';
import { textOf, textsOf } from '../../control/control-call.ts';
import type { CallRequest } from '../../control/control-call.ts';
import type { Node } from '../../node/node.ts';
import * as api from './api.ts';
import { openContacts } from './note-contacts.ts';
import { planApproval } from './plan-approval.ts';
import { planRemoval, removeHost } from './remove-host.ts';

export async function connectHosts(node: Node): Promise<void> {
  const { base, disk, operator, cluster, images } = node;
  const { clock } = base;
  const { hostList, swarm } = cluster;
  const lifecycle = createLifecycle();
  node.onClose(() => lifecycle.close());
  const contacts = await openContacts(
    { ...base, self: disk.self, operator, swarm, network: cluster.network },
    lifecycle,
  );
  node.onStart(() => contacts.start());
  const sorted = () =>
    hostList
      .all()
      .toSorted((a, b) => `${a.name} ${a.peer}`.localeCompare(`${b.name} ${b.peer}`, 'en', { numeric: true }));

  node.serve(api.listHosts, async ({ signal }): Promise<ListedHost[]> => {
    const keptBytes = await requestKeptBytes(node, { signal });
    return sorted().map((host) => ({
      ...host,
      lastContactMs: host.isConnected ? Math.floor(clock.wallMs()) : contacts.lastContactMs(host.peer),
      keptBytes: keptBytes.get(host.peer) ?? null,
    }));
  });

  node.serve(api.previewApproval, ({ args }) => {
    const plan = planApproval(requestOf(args), sorted());
    return { ...plan, digest: digestOfPlan(plan) };
  });
  /** Approvals are serialized, because two concurrent approvals could each revoke the other's certificate. */
  const approving = createSemaphore(1);
  node.serve(api.approveHosts, ({ args }) =>
    approving.run(async () => {
      const plan = planApproval(requestOf(args), sorted());
      if (args.digest !== undefined && args.digest !== digestOfPlan(plan))
        throw new DaemonError(
          'DAEMON_BAD_REQUEST',
          'no hosts were approved, because the host list changed in the meantime. Run the command again',
        );
      for (const { host, group, replaces } of plan.approvals) {
        if (host.state !== 'approved' || host.group !== group)
          await swarm.publishSetting({ kind: 'approval', peer: host.peer, name: host.name, group });
        for (const { peer, name } of replaces)
          await swarm.publishSetting({ kind: 'removal', peer, name, reason: `replaced by ${host.peer}` });
      }
      await operator.hosts.save();
      return plan;
    }),
  );

  const removalDeps = { ...base, self: disk.self, operator, swarm, hostList, pins: images.pins };
  node.serve(api.previewRemoval, ({ args }) => textsOf(args, 'hosts').map((host) => planRemoval(removalDeps, host)));
  node.serve(api.removeHost, ({ args, caller, signal }) =>
    removeHost(removalDeps, planRemoval(removalDeps, textOf(args, 'host')).host, { caller, signal }),
  );
}

function requestOf(args: CallRequest<api.ApprovalRequest>['args']): api.ApprovalRequest {
  const group = args.group === undefined ? undefined : textOf(args, 'group');
  return { hosts: textsOf(args, 'hosts'), isAll: args.isAll === true, group };
}

function digestOfPlan({ approvals }: api.ApprovalPlan): string {
  const facts = approvals.map(({ host, group, replaces }) => [
    host.peer,
    host.name,
    group,
    replaces.map(({ peer }) => peer),
  ]);
  return digestHex(Buffer.from(JSON.stringify(facts)));
}

/** Returns the bytes that each host stores for others, keyed by peer ID. Hosts that do not respond are omitted. */
async function requestKeptBytes(
  { base, disk, cluster, images }: Node,
  { signal }: Abortable,
): Promise<ReadonlyMap<PeerId, number>> {
  const { clock, logger } = base;
  const keptBytes = new Map<PeerId, number>();
  const request = async (host: PeerId, options: Abortable): Promise<void> => {
    const { pins } = await images.requestPins(host, { isListing: true }, options);
    keptBytes.set(host, countKeptBytes(host, pins));
  };
  const hosts = [disk.self, ...cluster.swarm.members()].map(({ peer }) => peer);
  await requestFromEach(hosts, { clock, signal }, request, (peer, error) =>
    logger.debug("cannot list a host's pins", { peer, error }),
  );
  return keptBytes;
}

/**
 * Sums the bytes that a host stores for other hosts. An image with several pins is counted once. Operator pins and
 * snapshots shelved on the host itself are excluded.
 */
function countKeptBytes(host: PeerId, pins: readonly PinStatus[]): number {
  const byImage = new Map<string, number>();
  for (const { owner, image, shelvedOn, presentBytes } of pins) {
    const isOwn = owner === 'operator' || shelvedOn?.host === host;
    if (!isOwn) byImage.set(image, Math.max(presentBytes, byImage.get(image) ?? 0));
  }
  return byImage.values().reduce((sum, bytes) => sum + bytes, 0);
}
