import { stat } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { counted, errorCode, messageOf } from '@quarry/runtime';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

/** Checks which seeders this node trusts. */
export async function checkTrust({ config, role, daemon, keys }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('trust');
  const { publishers } = config.trust;
  const wrong = publishers.filter((peer) => !keys.isPeerId(peer));
  if (wrong.length > 0)
    return [
      error(
        `trust.publishers has an entry that is not a peer id: ${wrong.join(', ')}`,
        '"quarry status --verbose" on the seeder shows its peer id.',
      ),
    ];
  if (publishers.length > 0) {
    const unseen = daemon ? publishers.filter((peer) => !daemon.members.some((member) => member.peer === peer)) : [];
    if (daemon && daemon.members.length > 0 && role !== 'seeder' && unseen.length === publishers.length)
      return [
        warning(
          'no trusted seeder is connected',
          'Check that the seeder runs. Compare trust.publishers with the peer id in "quarry status --verbose" on the seeder.',
        ),
      ];
    return [ok(`this host trusts ${counted(publishers.length, 'seeder')}`)];
  }
  if (role === 'seeder') return [ok('trust.publishers is empty. If there are more seeders, list all of them on each')];
  return [
    warning(
      'this host trusts no seeder, because trust.publishers is empty',
      'This host shares nothing, and reads each image from Glance. Add the peer id of each seeder ("quarry status --verbose" on the seeder shows it).',
    ),
  ];
}

export async function checkClusterKey({ config, keys }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, error } = findingsOf('cluster-key');
  const findings: Finding[] = [];
  const path = config.network.clusterKeyFile;
  try {
    const fingerprint = await keys.fingerprint(path);
    findings.push(
      ok(`only the user of Quarry can read the cluster key. Its fingerprint must be ${fingerprint} on all hosts`),
    );
  } catch (cause) {
    const message = messageOf(cause);
    findings.push(
      error(
        message,
        `All hosts need the same key in ${path}, and only the user of Quarry may read it. If others could read it, replace it on all hosts.`,
      ),
    );
  }
  return [...findings, ...(await identityFinding(join(config.node.dataDirectory, 'identity.key')))];
}

/** The daemon creates the identity at its first start. */
async function identityFinding(path: string): Promise<readonly Finding[]> {
  const { ok, error } = findingsOf('identity');
  try {
    const { mode } = await stat(path);
    if ((mode & 0o077) === 0) return [ok('only the user of Quarry can read the identity of this host')];
    const octal = (mode & 0o777).toString(8);
    return [
      error(
        `other users may read the identity of this host, ${path} (mode ${octal})`,
        `Run "chmod 600 ${path}". If it may have been copied, stop the daemon and delete the file. The host then gets a new peer id, and a seeder needs it in trust.publishers of all hosts.`,
      ),
    ];
  } catch (cause) {
    if (errorCode(cause) === 'ENOENT') return [ok('this host has no identity yet. The first start creates it')];
    return [
      error(
        `cannot check the identity of this host, ${path}: ${errorCode(cause) ?? String(cause)}`,
        `Run the command as the user of Quarry, or as root.`,
      ),
    ];
  }
}

/** Finds listeners that should not be public, and traffic that others on the network can read. */
export async function checkExposure({ config }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('exposure');
  const findings: Finding[] = [];
  if (config.gateway.publicImages)
    findings.push(ok(`every client that reaches ${config.gateway.listen} can read the public images`));
  if (config.gateway.listen !== '' && config.gateway.glance !== '' && !isLoopback(config.gateway.listen))
    findings.push(
      warning(
        `the gateway listens on ${config.gateway.listen} without encryption`,
        'Nova sends its tokens there. Set gateway.listen to 127.0.0.1, or put TLS in front of it.',
      ),
    );
  if (config.control.metricsListen !== '' && isEverywhere(config.control.metricsListen))
    findings.push(
      warning(
        `everyone in the network can read the metrics on ${config.control.metricsListen}`,
        'Set control.metricsListen to an address in the management network.',
      ),
    );
  const internal = config.origin.url.startsWith('http://') || config.gateway.glance.startsWith('http://');
  const url = URL.parse(config.gateway.glance || config.origin.url);
  if (internal && url && !isLoopback(url.host))
    findings.push(ok(`the connection to Glance at ${url.host} is not encrypted`));
  return findings.length > 0 ? findings : [ok('no unencrypted port is open to other hosts')];
}

function hostOf(hostAndPort: string): string {
  return (URL.parse(`http://${hostAndPort}`)?.hostname ?? '').replace(/^\[|\]$/g, '');
}

function isLoopback(hostAndPort: string): boolean {
  const host = hostOf(hostAndPort);
  return host === 'localhost' || host === '::1' || (isIP(host) === 4 && host.startsWith('127.'));
}

function isEverywhere(hostAndPort: string): boolean {
  return ['0.0.0.0', '::'].includes(hostOf(hostAndPort));
}
