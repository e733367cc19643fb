import type { Finding } from '@quarry/summaries';
import { groupByPeer } from '@quarry/network';
import { counted, formatDuration, shuffled, type Abortable } from '@quarry/runtime';
import { explainDataFinding } from '../../../cluster/data-problems.ts';
import { explainConnection, probePort, tcpOf } from '../../../cluster/explain-connection.ts';
import { version as ownVersion } from '../../../version.ts';
import { findingsOf } from '../host.ts';
import type { DaemonFacts, ExaminedHost } from '../host.ts';

/**
 * Connection attempts by hosts from other clusters are reported only for this long, because the operator may have fixed
 * those hosts since.
 */
const RECENT_MS = 10 * 60_000;
/** A node that started less than this long ago may not have discovered its peers yet. */
const STARTUP_GRACE_MS = 30_000;

/**
 * Checks which hosts the daemon is connected to. If no daemon is running, the `reachability` check tests connectivity
 * instead.
 */
export async function checkMembers({ config, role, daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, error } = findingsOf('members');
  if (!daemon)
    return [
      findingsOf('daemon').warning(
        'no daemon is running for this data directory, so the cluster was not checked',
        'Run "systemctl start quarry-seeder" on a seeder, or "systemctl start quarry-node" on a compute host. To check a different data directory, use --config.',
      ),
    ];
  const { members, banned, uptimeMs } = daemon;
  const findings: Finding[] = [...dataFindings(daemon), ...connectionFindings(daemon)];
  const expects = config.network.bootstrap.length > 0;
  if (members.length === 0 && uptimeMs > STARTUP_GRACE_MS && expects && daemon.unreachable.size === 0)
    findings.push(
      error(
        'no other hosts are connected',
        'This host reads all images from Glance until it connects to another host. Check the addresses in network.bootstrap, and check the firewall.',
      ),
    );
  else if (members.length > 0) findings.push(ok(`the cluster has ${counted(members.length, 'other host')}`));
  else if (daemon.unreachable.size === 0)
    findings.push(
      ok(
        expects
          ? 'no other hosts are connected yet'
          : 'this host does not connect to other hosts, because network.bootstrap is empty',
      ),
    );
  findings.push(
    ...trackerFindings(daemon),
    ...zoneFindings(
      config.node.zone,
      members.map(({ zone }) => zone),
    ),
  );
  const seeders = members.filter((member) => member.role === 'seeder').length + (role === 'seeder' ? 1 : 0);
  if (members.length > 0 && seeders === 0)
    findings.push(
      findingsOf('seeders').ok('no seeder is connected, so hosts can share only images that are already signed'),
    );
  // A cluster with a single seeder is healthy, so this is advice rather than a warning.
  if (seeders === 1)
    findings.push({
      ...findingsOf('seeders').ok('only one seeder is connected'),
      advice:
        'While the seeder is down, only hosts that hold a replica of a snapshot can unshelve it without reading from the Glance store. To add a second seeder, run "quarry join --show --seeder" on the first one.',
    });
  for (const { peer, host, reason, isClusterWide } of banned)
    findings.push({
      ...findingsOf('banned').warning(
        `${host} is banned: ${reason}`,
        `Check the banned host's disk and memory, then run "quarry ban --remove ${host}${isClusterWide ? ' --cluster" on a seeder' : '"'}.`,
      ),
      hosts: [{ peer, host }],
      isLocal: isClusterWide,
    });
  return findings;
}

function dataFindings({ dataFinding }: DaemonFacts): readonly Finding[] {
  if (!dataFinding) return [];
  const { warning, error } = findingsOf('data');
  const { problem } = dataFinding;
  const { message, advice } = explainDataFinding(dataFinding);
  const finding = (problem === 'receives-nothing' ? error : warning)(message, advice);
  return [{ ...finding, slowsUnshelves: problem === 'receives-nothing' || problem === 'reaches-no-node' }];
}

function trackerFindings({ tracker, members, setAside, uptimeMs }: DaemonFacts): readonly Finding[] {
  const { ok, warning } = findingsOf('tracker');
  // Other findings already explain why a host is isolated.
  if (!tracker || members.length === 0) return [];
  const name = tracker.host || tracker.peer;
  return [
    tracker.isFallback && uptimeMs > STARTUP_GRACE_MS
      ? warning(
          `node ${name} is acting as the tracker, because no seeder is reachable`,
          'Check that the seeder is running. Until it is reachable, new and private images are read from Glance, hosts cannot join, and settings cannot be changed.',
        )
      : ok(`${name} is the tracker`),
    ...setAside.map(({ peer, host, reason }) => ({
      ...findingsOf('set-aside').warning(
        `${host} is temporarily suspended as a source: ${reason}`,
        `Run "quarry doctor" on ${host}.`,
      ),
      hosts: [{ peer, host }],
    })),
  ];
}

/** Reports failed outgoing and incoming connections, each with its reason. */
function connectionFindings({ members, unreachable, strangers }: DaemonFacts): readonly Finding[] {
  const { warning, error } = findingsOf('connections');
  const outgoing = [...unreachable].map(([address, cause]) => {
    const { message, advice } = explainConnection(address, cause);
    return { ...(members.length === 0 ? error : warning)(message, advice), cause: 'bootstrap' };
  });
  const incoming = strangers
    .filter(({ agoMs }) => agoMs < RECENT_MS)
    .map(({ host, agoMs }) =>
      warning(
        `${host} tried to connect ${formatDuration(agoMs)} ago without a certificate for this cluster`,
        'If that host belongs in this cluster, run "quarry join --show" on a seeder, then run "quarry join --force" on the host with the new token.',
      ),
    );
  return [...outgoing, ...incoming];
}

function zoneFindings(own: string, zones: readonly string[]): readonly Finding[] {
  const { ok, warning } = findingsOf('zone');
  const known = new Set(zones.filter((zone) => zone !== ''));
  if (known.size === 0) return [];
  if (own === 'default' && (known.size > 1 || !known.has(own)))
    return [
      warning(
        `this host is in zone "default", but other hosts are in ${[...known].slice(0, 5).join(', ')}`,
        "Set node.zone to this host's rack or availability zone, so that each image is transferred into a zone only once.",
      ),
    ];
  if (!known.has(own) && zones.length > 3)
    return [
      warning(
        `no other host is in zone ${JSON.stringify(own)}`,
        'Check that node.zone is spelled the same way as on the other hosts in the rack.',
      ),
    ];
  return [ok(`${zones.filter((zone) => zone === own).length} other hosts are in zone ${JSON.stringify(own)}`)];
}

/** Reports version mismatches. Different versions interoperate, but a mismatch can indicate an unfinished upgrade. */
export async function checkVersions({ daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('versions');
  if (!daemon) return [];
  const findings: Finding[] = [];
  if (daemon.version !== ownVersion)
    findings.push(
      warning(
        `the daemon is running version ${daemon.version}, but version ${ownVersion} is installed`,
        'Restart the daemon.',
      ),
    );
  const counts = new Map<string, number>();
  for (const { version } of daemon.members) counts.set(version, (counts.get(version) ?? 0) + 1);
  const others = [...counts].filter(([version]) => version !== daemon.version);
  if (others.length > 0) {
    const list = others.map(([version, count]) => `${count} × ${version}`).join(', ');
    findings.push({
      ...warning(
        `some hosts run a version other than ${daemon.version}: ${list}`,
        'These versions are compatible, but you should finish the upgrade soon.',
      ),
      isLocal: true,
    });
  }
  return findings.length > 0 ? findings : [ok(`all hosts run version ${daemon.version}`)];
}

/** Number of hosts to probe. A small sample is enough to detect a firewall. */
const MAX_MEMBERS = 8;

/** Checks that this host can connect to a sample of the other hosts. */
export async function checkReachability(host: ExaminedHost, { signal }: Abortable): Promise<readonly Finding[]> {
  const { daemon, clock, random } = host;
  const { ok, warning } = findingsOf('reachability');
  const ports =
    'Open TCP ports 4747 and 4748 (network.listen, network.bulkListen) between all hosts, in both directions.';
  if (!daemon) return await bootstrapFindings(host, { signal });
  const requested = shuffled(
    daemon.members.filter(({ addresses }) => addresses.length > 0),
    random,
  ).slice(0, MAX_MEMBERS);
  const own = new Set(daemon.addresses.map((address) => tcpOf(address)?.host));
  const silent = await Promise.all(
    requested.map(async ({ addresses: all }) => {
      // Skip addresses that this host also has, because connecting to one would reach this host rather than the peer.
      const foreign = all.filter((address) => !own.has(tcpOf(address)?.host));
      const addresses = foreign.length > 0 ? foreign : all;
      const probeErrors = await Promise.all(
        addresses.map(async (address) => {
          const tcp = tcpOf(address);
          return tcp ? await probePort(tcp, { clock, signal }) : 'not a TCP address';
        }),
      );
      return probeErrors.includes(undefined) ? undefined : `${addresses[0]}: ${probeErrors[0]}`;
    }),
  );
  const failures = silent.filter((failure) => failure !== undefined);
  if (failures.length > 0)
    return [
      warning(
        `this host cannot connect to ${failures.length} of ${counted(requested.length, 'other host')}, for example ${failures[0]}`,
        ports,
      ),
    ];
  return [
    ok(
      requested.length === 0
        ? 'there are no other hosts to connect to'
        : `probed ${requested.length} of ${counted(daemon.members.length, 'other host')}, and all are reachable`,
    ),
  ];
}

/** Tries to connect to the hosts in `network.bootstrap`. Used when no daemon is running. */
async function bootstrapFindings(
  { config, clock, keys }: ExaminedHost,
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, error, warning } = findingsOf('bootstrap');
  const { bootstrap } = config.network;
  if (bootstrap.length === 0) return [ok('network.bootstrap is empty, so this host waits for incoming connections')];
  const problems = await Promise.all(
    groupByPeer(bootstrap).map(async (addresses) => {
      try {
        await keys.connect(addresses, config, { clock, signal });
        return [];
      } catch (cause) {
        return [explainConnection(addresses[0] ?? '', cause)];
      }
    }),
  );
  const failures = problems.flat();
  if (failures.length === 0) return [ok(`all ${problems.length} hosts in network.bootstrap are reachable`)];
  const level = failures.length === problems.length ? error : warning;
  return failures.map(({ message, advice }) => level(message, advice));
}
