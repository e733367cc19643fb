/**
 * Finds and describes outages: hosts that are offline, awaiting approval or in passthrough mode.
 */
import type { Finding } from '@quarry/summaries';
import type { Member } from '@quarry/tracker';
import type { HostOutage } from '../common/call-types.ts';
import { listHosts } from '../common/list-hosts.ts';

interface OutageFacts {
  /** The connected hosts, including this one. */
  readonly connected: readonly Pick<Member, 'peer' | 'host' | 'passthroughReason'>[];
  readonly absent: readonly Pick<Member, 'peer' | 'host' | 'role'>[];
  /** The hosts that are awaiting approval, whether or not they are connected. */
  readonly waiting: readonly Pick<Member, 'peer' | 'host'>[];
}

/** Created on first use, because it loads locale data that a node does not need. */
let collator: Intl.Collator | undefined;

export function compareHosts(a: { readonly host: string }, b: { readonly host: string }): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(a.host, b.host);
}

/** Returns the outages, sorted by host name. */
export function findOutages({ connected, absent, waiting }: OutageFacts): HostOutage[] {
  const all = new Map([...connected, ...absent, ...waiting].map((one) => [one.peer, one]));
  const byName = Map.groupBy(all.values(), ({ host }) => host);
  const outageOf = ({ peer, host }: Pick<Member, 'peer' | 'host'>, kind: HostOutage['kind']): HostOutage => ({
    peer,
    host: host || peer,
    kind,
    isNameShared: host !== '' && byName.get(host)?.length !== 1,
  });
  return [
    ...absent.map((member) => outageOf(member, `absent-${member.role}`)),
    ...waiting.map((member) => outageOf(member, 'waiting')),
    ...connected.flatMap((member) => (member.passthroughReason ? outageOf(member, member.passthroughReason) : [])),
  ].sort(compareHosts);
}

interface OutageText {
  readonly kind: HostOutage['kind'];
  readonly check: string;
  readonly cause: string;
  /** The text that follows the host count in the message. */
  readonly singular: string;
  readonly plural: string;
  readonly advice: string;
}

const RETIRE =
  'If a host is permanently gone, run "quarry hosts remove HOST" here to release its share of the Glance read limit.';
const SHARED_NAME =
  'If a host was reinstalled, "quarry hosts approve HOST" revokes its old certificate. To remove one of two hosts with the same name, use its peer ID.';

const TEXTS: readonly OutageText[] = [
  {
    kind: 'absent-node',
    check: 'absent',
    cause: 'offline',
    singular: 'host is offline, so Nova on that host receives no images from the cluster',
    plural: 'hosts are offline, so Nova on those hosts receives no images from the cluster',
    advice: `The node is stopped, has failed, or cannot reach this host. Run "quarry status" on the affected host. ${RETIRE}`,
  },
  {
    kind: 'absent-seeder',
    check: 'absent',
    cause: 'offline',
    singular: 'seeder is offline',
    plural: 'seeders are offline',
    advice: `Run "systemctl status quarry-seeder" on the affected host. ${RETIRE}`,
  },
  {
    kind: 'waiting',
    check: 'approval',
    cause: 'approval',
    singular:
      'host is awaiting approval, so its snapshots have no second replica and it stores no replicas for other hosts',
    plural:
      'hosts are awaiting approval, so their snapshots have no second replica and they store no replicas for other hosts',
    advice:
      'Use "quarry hosts" to verify that the hosts are yours, then run "quarry hosts approve HOST" or "quarry hosts remove HOST".',
  },
  {
    kind: 'gateway',
    check: 'passthrough-hosts',
    cause: 'passthrough',
    singular: "host is in passthrough mode and only forwards Nova's requests to Glance",
    plural: "hosts are in passthrough mode and only forward Nova's requests to Glance",
    advice:
      'The node is running but not serving Nova, for example after repeated crashes or because gateway.glance is incorrect. Run "quarry status" on the affected host to see the cause.',
  },
  {
    kind: 'cache',
    check: 'passthrough-hosts',
    cause: 'cache',
    singular:
      "host is in passthrough mode and only forwards Nova's requests to Glance, because its cache disk is failing",
    plural:
      "hosts are in passthrough mode and only forward Nova's requests to Glance, because their cache disks are failing",
    advice: 'Run "quarry status" on the affected host to see the error, then repair the disk.',
  },
];

/** Returns one warning per kind of outage. */
export function outageFindings(outages: readonly HostOutage[]): Finding[] {
  return TEXTS.flatMap(({ kind, check, cause, singular, plural, advice }) => {
    const some = outages.filter((outage) => outage.kind === kind);
    if (some.length === 0) return [];
    const names = some.map(({ host, peer, isNameShared }) => ({ host: isNameShared ? `${host} (${peer})` : host }));
    const hasSharedName = check === 'absent' && some.some(({ isNameShared }) => isNameShared);
    return {
      check,
      cause,
      level: 'warning',
      message: `${some.length} ${some.length === 1 ? singular : plural}: ${listHosts(names)}`,
      advice: hasSharedName ? `${advice} ${SHARED_NAME}` : advice,
      hosts: some.map(({ peer, host }) => ({ peer, host })),
    };
  });
}
