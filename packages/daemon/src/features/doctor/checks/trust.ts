import { stat } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, messageOf } from '@quarry/runtime';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

/** Checks the key file that proves this host's cluster membership. */
export async function checkKey({ config, role, keys }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('key');
  try {
    const key = await keys.describe(config, role);
    if (!key) return [error('this host has not joined a cluster', 'Run "quarry join", or start the first seeder.')];
    const findings = [
      ok(`${key.path} is readable only by the Quarry user. The cluster fingerprint is ${key.fingerprint}`),
    ];
    if (role === 'node' && key.hasClusterKey)
      findings.push(
        warning(
          'this node holds the cluster key, so an attacker who compromises it could modify any disk',
          key.path === config.network.clusterKeyFile
            ? 'If this host is a seeder, run "systemctl stop quarry-node" and "systemctl start quarry-seeder". Otherwise run "quarry join".'
            : `Delete ${config.network.clusterKeyFile} if no seeder on this host uses it and you have a backup.`,
        ),
      );
    return [...findings, ...(key.hasClusterKey ? await identityFindings(config.node.dataDirectory) : [])];
  } catch (cause) {
    return [
      error(
        messageOf(cause),
        'Run this command as the Quarry user or as root. Key files must not be readable by any other user.',
      ),
    ];
  }
}

/** Checks the permissions of the identity file, which a daemon that holds the cluster key creates on first startup. */
async function identityFindings(dataDirectory: string): Promise<readonly Finding[]> {
  const path = join(dataDirectory, 'identity.key');
  const found = await stat(path).catch((cause: unknown) => {
    if (errorCode(cause) !== 'ENOENT') throw cause;
  });
  if (!found || (found.mode & 0o077) === 0) return [];
  return [
    findingsOf('identity').error(
      `this host's identity file ${path} is readable by other users (mode ${(found.mode & 0o777).toString(8)})`,
      `Run "chmod 600 ${path}". If the file may have been copied, delete it, restart Quarry, and ban the old peer ID.`,
    ),
  ];
}

/** Reports listeners that should not be exposed, and unencrypted traffic that others on the network can read. */
export async function checkExposure({ config }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('exposure');
  const findings: Finding[] = [];
  if (config.gateway.listen !== '' && !isLoopback(config.gateway.listen))
    findings.push(
      warning(
        `the gateway listens on ${config.gateway.listen} without encryption`,
        'Nova sends its Keystone tokens to this address. Set gateway.listen to 127.0.0.1, or put a TLS proxy in front of the gateway.',
      ),
    );
  if (config.control.metricsListen !== '' && isEverywhere(config.control.metricsListen))
    findings.push(
      warning(
        `the metrics on ${config.control.metricsListen} are readable by anyone on the network`,
        'Set control.metricsListen to an address on the management network.',
      ),
    );
  const internal = config.origin.url.startsWith('http://') || config.gateway.glance.startsWith('http://');
  const url = URL.parse(config.gateway.glance || config.origin.url);
  if (internal && url && !isLoopback(url.host))
    findings.push(ok(`the connection to Glance at ${url.host} is not encrypted`));
  return findings.length > 0 ? findings : [ok('no unencrypted ports are exposed to other hosts')];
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
