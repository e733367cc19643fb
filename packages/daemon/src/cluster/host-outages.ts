/**
 * Finds and describes outages: hosts that are offline, awaiting approval or in passthrough mode. `quarry status`,
 * `quarry doctor`, the console and the metrics all report them.
 */
import type { Finding } from '@quarry/summaries';
import type { Member } from '@quarry/tracker';
import type { HostOutage } from '../common/call-types.ts';

const MAX_NAMES = 10;

interface OutageFacts {
  /** The connected hosts, including this one. */
  readonly connected: readonly Pick<Member, 'peer' | 'host' | 'passthroughReason'>[];
  readonly absent: readonly Pick<Member, 'peer' | 'host' | 'role'>[];
  /** The hosts that are awaiting approval, whether or not they are connected. */
  readonly waiting: readonly Pick<Member, 'peer' | 'host'>[];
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
  ].sort((a, b) => a.host.localeCompare(b.host, 'en', { numeric: true }));
}

interface OutageText {
  readonly kind: HostOutage['kind'];
  readonly check: string;
  /** The text that follows the host count in the message. */
  readonly singular: string;
  readonly plural: string;
  readonly advice: string;
}

const RETIRE =
  'If a host is permanently gone, run "quarry hosts remove HOST" here to release its share of the Glance read limit.';
const SHARED_NAME =
  'If a host was reinstalled, "quarry hosts approve HOST" revokes its old certificate. To remove one of two hosts with the same name, use its peer ID.';
const SHOW_ALL = '"quarry status --verbose" lists all of them.';

const TEXTS: readonly OutageText[] = [
  {
    kind: 'absent-node',
    check: 'absent',
    singular: 'host is offline, so Nova on that host receives no images from the cluster',
    plural: 'hosts are offline, so Nova on those hosts receives no images from the cluster',
    advice: `The node is stopped, has failed, or cannot reach this host. Run "quarry status" on the affected host. ${RETIRE}`,
  },
  {
    kind: 'absent-seeder',
    check: 'absent',
    singular: 'seeder is offline',
    plural: 'seeders are offline',
    advice: `Run "systemctl status quarry-seeder" on the affected host. ${RETIRE}`,
  },
  {
    kind: 'waiting',
    check: 'approval',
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
    singular: "host is in passthrough mode and only forwards Nova's requests to Glance",
    plural: "hosts are in passthrough mode and only forward Nova's requests to Glance",
    advice:
      'The node is running but not serving Nova, for example after repeated crashes or because gateway.glance is incorrect. Run "quarry status" on the affected host to see the cause.',
  },
  {
    kind: 'cache',
    check: 'passthrough-hosts',
    singular:
      "host is in passthrough mode and only forwards Nova's requests to Glance, because its cache disk is failing",
    plural:
      "hosts are in passthrough mode and only forward Nova's requests to Glance, because their cache disks are failing",
    advice: 'Run "quarry status" on the affected host to see the error, then repair the disk.',
  },
];

export const outageChecks: readonly string[] = TEXTS.map(({ check }) => check);

/** Returns one warning per kind of outage. The list of host names is truncated unless `isVerbose` is set. */
export function outageFindings(outages: readonly HostOutage[], { isVerbose = false } = {}): Finding[] {
  return TEXTS.flatMap(({ kind, check, singular, plural, advice }) => {
    const hosts = outages.filter((outage) => outage.kind === kind);
    if (hosts.length === 0) return [];
    const named = isVerbose ? hosts : hosts.slice(0, MAX_NAMES);
    const names = named.map(({ host, peer, isNameShared }) => (isNameShared ? `${host} (${peer})` : host));
    const more = hosts.length > named.length ? ` and ${hosts.length - named.length} more` : '';
    const sentences = [advice];
    if (check === 'absent' && named.some(({ isNameShared }) => isNameShared)) sentences.push(SHARED_NAME);
    if (more !== '') sentences.unshift(SHOW_ALL);
    const message = `${hosts.length} ${hosts.length === 1 ? singular : plural}: ${names.join(', ')}${more}`;
    return { check, level: 'warning', message, advice: sentences.join(' ') };
  });
}
