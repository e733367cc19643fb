import { readFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import type { Finding } from '@quarry/summaries';
import { digestBackend } from '@quarry/content';
import { errorCode, formatBytes, openFileLimit, type Abortable } from '@quarry/runtime';
import { probePort, showTcp, tcpOf } from '../../../cluster/explain-connection.ts';
import type { TcpAddress } from '../../../cluster/explain-connection.ts';
import { findLinkSpeed } from '../../../cluster/open-network.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';
import type { GlanceProbe } from './glance.ts';

/** Memory of all of Quarry's processes on a busy compute host. See benchmarks/README.md. */
const BUSY_BYTES = 400 * 2 ** 20;
/** Enough for two connections and a pack or two for each of a hundred nodes. */
const MIN_FDS = 4096;
const FEW_FDS = 16_384;

/** Checks memory, cores, the native library and file descriptors of this process, which is the daemon if one runs. */
export async function checkResources({ root, daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const memory = findingsOf('memory');
  // respects the memory limit of the cgroup, if there is one
  const available = process.availableMemory() + (daemon ? process.memoryUsage.rss() : 0);
  const needs = `Quarry needs ${formatBytes(BUSY_BYTES)}, plus 1 MiB for each GiB that it downloads at once`;
  findings.push(
    available < BUSY_BYTES
      ? memory.warning(
          `${formatBytes(available)} of memory are available, but ${needs}`,
          'Raise MemoryMax= of the unit, or raise reserved_host_memory_mb of Nova.',
        )
      : memory.ok(`${formatBytes(available)} of memory are available. ${needs}`),
  );
  const cpu = findingsOf('cpu');
  const cores = availableParallelism();
  findings.push(
    cores < 2
      ? cpu.warning('this host has only one processor core', 'Expect downloads with at most 100 MB/s.')
      : cpu.ok(`${cores} cores`),
  );
  const hashing = findingsOf('hashing');
  findings.push(
    digestBackend.kind === 'portable'
      ? hashing.warning(
          `the native BLAKE3 library for ${process.platform}-${process.arch} is missing, so hashing is ten times slower`,
          'Install the package with its optional dependencies ("npm ci --ignore-scripts" without --omit=optional).',
        )
      : hashing.ok(`hashes with ${digestBackend.name}`),
  );
  const fds = findingsOf('file-descriptors');
  const limit = openFileLimit(root);
  if (limit !== undefined) {
    const whose = daemon ? 'the daemon' : 'this shell';
    const advice = 'Set LimitNOFILE=65536 in the unit. In a shell, run "ulimit -n 65536".';
    const message = `${whose} may open ${limit} files and connections`;
    if (daemon && limit < MIN_FDS) findings.push(fds.error(message, advice));
    else if (daemon && limit < FEW_FDS) findings.push(fds.warning(message, advice));
    else findings.push(fds.ok(message));
  }
  return findings;
}

/** Assumed round trip between racks. Within a rack it is a tenth. */
const ROUND_TRIP_SECONDS = 0.002;
/** Smallest useful window. A node has dozens of connections. */
const LEAST_WINDOW_BYTES = 2 ** 20;
/** The default of Linux for `tcp_wmem`. It also fits faster links, because several connections share them. */
const DEFAULT_WINDOW_BYTES = 4 * 2 ** 20;

/** Checks whether the TCP windows were made too small for the link. */
export async function checkKernel({ root }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('kernel');
  const read = async (name: string): Promise<string | undefined> =>
    // A container may hide these files. The finding below mentions that.
    (await readFile(join(root, 'proc/sys/net/ipv4', name), 'utf8').catch(() => undefined))?.trim();
  const [rmem, wmem] = await Promise.all(['tcp_rmem', 'tcp_wmem'].map(read));
  if (rmem === undefined && wmem === undefined) return [ok('this system does not show its TCP settings')];
  const linkBytesPerSecond = (await findLinkSpeed(root)) ?? 125e6;
  const wanted = Math.max(LEAST_WINDOW_BYTES, linkBytesPerSecond * ROUND_TRIP_SECONDS * 2);
  const needed = Math.min(DEFAULT_WINDOW_BYTES, wanted);
  const findings: Finding[] = [];
  for (const [name, text] of [
    ['tcp_rmem', rmem],
    ['tcp_wmem', wmem],
  ] as const) {
    const most = Number(text?.split(/\s+/)[2] ?? Number.NaN);
    if (!(most < needed)) continue;
    findings.push(
      warning(
        `net.ipv4.${name} allows ${formatBytes(most)} per connection, but this link needs ${formatBytes(needed)}`,
        `Run: sysctl -w net.ipv4.${name}="4096 131072 ${Math.ceil(needed / 2 ** 20) * 2 ** 20}". Add the value to /etc/sysctl.d/ to keep it.`,
      ),
    );
  }
  return findings.length > 0 ? findings : [ok('TCP windows are large enough for this link')];
}

/** Messages of other nodes can be delayed by this time, and Glance's `Date` only has whole seconds. */
const WARN_MS = 5000;
/** Hosts compare the time of a deletion with the time of a publication on another host. */
const BREAK_MS = 25_000;
const ADVICE =
  'Check the time service ("timedatectl", "chronyc tracking"). With a wrong clock, hosts can keep a public image that was deleted soon after its publication.';

/** Compares the clock of this host with those of Glance and of other nodes. */
export function checkClock({ daemon }: ExaminedHost, glance: GlanceProbe): readonly Finding[] {
  const { ok, warning, error } = findingsOf('clock');
  const evaluate = (aheadMs: number, than: string): Finding => {
    const seconds = Math.round(Math.abs(aheadMs) / 1000);
    const message = `the clock of this host is ${seconds} s ${aheadMs > 0 ? 'ahead of' : 'behind'} ${than}`;
    if (Math.abs(aheadMs) > BREAK_MS) return error(message, ADVICE);
    return Math.abs(aheadMs) > WARN_MS ? warning(message, ADVICE) : ok(`the clock of this host agrees with ${than}`);
  };
  const findings: Finding[] = [];
  if (glance.kind === 'answered' && glance.clockAheadMs !== undefined)
    findings.push(evaluate(glance.clockAheadMs, 'the clock of Glance'));
  const ahead = (daemon?.members ?? []).map(({ clockAheadMs }) => clockAheadMs).toSorted((a, b) => a - b);
  const median = ahead[Math.floor(ahead.length / 2)];
  if (median !== undefined) {
    findings.push(
      evaluate(
        median,
        ahead.length === 1 ? 'the clock of the other host' : `the clocks of ${ahead.length} other hosts`,
      ),
    );
  }
  return findings.length > 0
    ? findings
    : [ok('the clock was not checked: there is no Glance and no other host to compare it with')];
}

interface Port extends TcpAddress {
  readonly setting: string;
}

/** Checks whether the ports are free, or if the daemon runs, whether it listens on them. */
export async function checkPorts(
  { config, daemon, clock }: ExaminedHost,
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, error } = findingsOf('ports');
  const ports = portsOf(config).filter(({ port }) => port !== 0);
  const findings: Finding[] = [];
  for (const { setting, host, port } of ports) {
    const at = `${showTcp({ host, port })} (${setting})`;
    const trouble = daemon
      ? await probePort({ host: reachable(host), port }, { clock, signal })
      : await listenOnce(host, port);
    if (trouble === undefined) continue;
    if (daemon)
      findings.push(
        error(
          `the daemon runs, but does not answer at ${at}: ${trouble}`,
          'Check the firewall of this host, and the log of the daemon.',
        ),
      );
    else findings.push(error(`cannot listen on ${at}: ${trouble}`, adviceFor(trouble, port)));
  }
  if (findings.length > 0) return findings;
  const list = ports.map(({ port }) => port).join(', ');
  if (list === '') return [ok('the daemon chooses free ports')];
  return [ok(daemon ? `the daemon answers on ports ${list}` : `ports ${list} are free`)];
}

function portsOf({ network, gateway, control }: ExaminedHost['config']): Port[] {
  const multiaddrs = (setting: string, list: readonly string[]): Port[] =>
    list.flatMap((address) => {
      const tcp = tcpOf(address);
      // Beside an IPv4 address the daemon uses IPv6 only if the host has it.
      const isOptional = tcp?.host === '::' && list.includes(`/ip4/0.0.0.0/tcp/${tcp.port}`);
      return tcp && !isOptional ? [{ ...tcp, setting }] : [];
    });
  const plain = (setting: string, text: string): Port[] => {
    const address = parseHostAndPort(text);
    return address ? [{ ...address, setting }] : [];
  };
  return [
    ...multiaddrs('network.listen', network.listen),
    ...multiaddrs('network.bulkListen', network.bulkListen),
    ...plain('gateway.listen', gateway.listen),
    ...plain('control.metricsListen', control.metricsListen),
  ];
}

/** Returns an address to connect to if the daemon listens on all addresses. */
function reachable(host: string): string {
  if (host === '0.0.0.0') return '127.0.0.1';
  return host === '::' ? '::1' : host;
}

/** Returns undefined if the port is free, else the error. */
function listenOnce(host: string, port: number): Promise<string | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', (error) => resolve(errorCode(error) ?? error.message));
    server.listen({ host, port }, () => server.close(() => resolve(undefined)));
  });
}

function adviceFor(trouble: string, port: number): string {
  switch (trouble) {
    case 'EADDRINUSE':
      return `Another program uses the port. To find it: ss -ltnp "sport = :${port}". Stop it, or choose another port.`;
    case 'EADDRNOTAVAIL':
      return 'This host does not have this address. Check the setting. If the address appears late, the unit needs After=network-online.target.';
    case 'EACCES':
      return 'Only root may use ports below 1024. Choose another port, or add AmbientCapabilities=CAP_NET_BIND_SERVICE to the unit.';
    default:
      return 'Check the setting.';
  }
}
