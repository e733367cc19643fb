import process from 'node:process';
import type { Finding } from '@quarry/summaries';
import { digestBackend } from '@quarry/content';
import { openFileLimit, type Abortable } from '@quarry/runtime';
import { probePort, showTcp } from '../../../cluster/explain-connection.ts';
import { listenOnce, portsOf } from '../../../cluster/listen-ports.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';
import type { GlanceProbe } from './glance.ts';

/** Enough for 100 peers, each with two connections and one or two open packs. */
const MIN_FDS = 4096;
const FEW_FDS = 16_384;

/**
 * Checks the native hashing library and the file descriptor limit of this process, which is the daemon if one is
 * running.
 */
export async function checkResources({ root, daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const findings: Finding[] = [];
  const hashing = findingsOf('hashing');
  findings.push(
    digestBackend.kind === 'portable'
      ? hashing.warning(
          `the native BLAKE3 library for ${process.platform}-${process.arch} is missing, so hashing is ten times slower`,
          'Install the package with its optional dependencies ("npm ci --ignore-scripts" without --omit=optional).',
        )
      : hashing.ok(`hashing with ${digestBackend.name}`),
  );
  const fds = findingsOf('file-descriptors');
  const limit = openFileLimit(root);
  if (limit !== undefined) {
    const whose = daemon ? 'the daemon' : 'this shell';
    const advice = 'Set LimitNOFILE=65536 in the systemd unit. In a shell, run "ulimit -n 65536".';
    const message = `${whose} has a limit of ${limit} open files and connections`;
    if (daemon && limit < MIN_FDS) findings.push(fds.error(message, advice));
    else if (daemon && limit < FEW_FDS) findings.push(fds.warning(message, advice));
    else findings.push(fds.ok(message));
  }
  return findings;
}

/**
 * Clock skew above this is a warning. Smaller values may be measurement error, because Glance's `Date` header has a
 * resolution of one second.
 */
const WARN_MS = 5000;
/**
 * Clock skew above this is an error, because hosts compare an image's deletion time with a publication time recorded by
 * another host.
 */
const ERROR_MS = 25_000;
const ADVICE =
  'Check time synchronization ("timedatectl", "chronyc tracking"). With clock skew, hosts can retain a public image that was deleted shortly after it was published.';

/** Compares this host's clock with Glance's. */
export function checkClock(glance: GlanceProbe): readonly Finding[] {
  const { ok, warning, error } = findingsOf('clock');
  const aheadMs = glance.kind === 'answered' ? glance.clockAheadMs : undefined;
  if (aheadMs === undefined) return [ok('the clock was not checked, because no Date header was received from Glance')];
  const skewMs = Math.abs(aheadMs);
  if (skewMs <= WARN_MS) return [ok("this host's clock is in sync with Glance's clock")];
  const direction = aheadMs > 0 ? 'ahead of' : 'behind';
  const message = `this host's clock is ${Math.round(skewMs / 1000)} s ${direction} Glance's clock`;
  return [(skewMs > ERROR_MS ? error : warning)(message, ADVICE)];
}

/** Checks that the daemon is listening on its ports or, if it is not running, that the ports are free. */
export async function checkPorts(
  { config, daemon, clock }: ExaminedHost,
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, error } = findingsOf('ports');
  const ports = portsOf(config).filter(({ port }) => port !== 0);
  const findings: Finding[] = [];
  for (const { setting, host, port } of ports) {
    const at = `${showTcp({ host, port })} (${setting})`;
    const problem = daemon
      ? await probePort({ host: reachable(host), port }, { clock, signal })
      : await listenOnce(host, port);
    if (problem === undefined) continue;
    if (daemon)
      findings.push(
        error(
          `the daemon is running but is unreachable at ${at}: ${problem}`,
          "Check this host's firewall and the daemon's log.",
        ),
      );
    else findings.push(error(`cannot listen on ${at}: ${problem}`, adviceFor(problem, port)));
  }
  if (findings.length > 0) return findings;
  const list = ports.map(({ port }) => port).join(', ');
  if (list === '') return [ok('the daemon selects free ports automatically')];
  return [ok(daemon ? `the daemon is listening on ports ${list}` : `ports ${list} are free`)];
}

/** Maps a wildcard listen address to the loopback address, so that it can be connected to. */
function reachable(host: string): string {
  if (host === '0.0.0.0') return '127.0.0.1';
  return host === '::' ? '::1' : host;
}

function adviceFor(problem: string, port: number): string {
  switch (problem) {
    case 'EADDRINUSE':
      return `Another program is using the port. To find it, run: ss -ltnp "sport = :${port}". Stop that program, or choose another port.`;
    case 'EADDRNOTAVAIL':
      return 'This address is not assigned to this host. Check the setting. If the address is assigned late during boot, add After=network-online.target to the systemd unit.';
    case 'EACCES':
      return 'Only root can bind to ports below 1024. Choose another port, or add AmbientCapabilities=CAP_NET_BIND_SERVICE to the systemd unit.';
    default:
      return 'Check the setting.';
  }
}
