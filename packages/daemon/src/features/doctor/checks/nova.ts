import { existsSync } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, formatBytes, isTimeout, messageOf, type Abortable } from '@quarry/runtime';
import { findNovaProcesses, isDirectoryOfNova, parseNovaConfig } from '@quarry/nova/host';
import { readFilesOfProcess, readNovaFiles, type NovaFiles, type NovaProcess } from '@quarry/nova/host';
import { isSameDisk } from '../../../common/is-same-disk.ts';
import {
  ANY_ADDRESS,
  glanceSettingsIn,
  hasNewerSettings,
  isAddressOf,
  isGateway,
} from '../../../common/nova-endpoint.ts';
import type { Address } from '../../../common/nova-endpoint.ts';
import { novaSectionOf } from '../../../config/nova-section.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

type Host = Pick<ExaminedHost, 'config' | 'root' | 'clock'>;

const PLUG_IN_SETTINGS = '/etc/nova/quarry.conf';
/** With these `images_type` values, Nova's scheduler accounts for storage other than the instances directory. */
const NOT_IN_FILES = ['rbd', 'lvm'];

/**
 * Checks that nova-compute sends its image requests to the gateway. If nova-compute is running, even in a container,
 * the check reads the configuration files of that process. This runs in the CLI rather than in the daemon, because root
 * can read nova.conf and the daemon's user cannot. Rejects only with the signal's reason.
 */
export async function checkNova(host: Host, { signal }: Abortable): Promise<readonly Finding[]> {
  const { config, root } = host;
  const gateway = parseHostAndPort(config.gateway.listen);
  if (!gateway || config.gateway.glance === '') return [];
  const findings: Finding[] = [];
  const instancesPath = join(root, novaSectionOf(config).instancesPath);
  const owner = await stat(instancesPath).catch(() => undefined); // reported by `checkDirectory`
  const processes = await findNovaProcesses(root, owner?.uid || undefined);
  for (const process of processes) {
    const nova = { files: await readFilesOfProcess(process), root: join(process.directory, 'root') };
    findings.push(...(await checkSettings(host, gateway, nova, { signal })));
    findings.push(...(await checkDirectory(instancesPath, process, nova.files)));
    findings.push(...(await checkReservation(host, instancesPath, nova.files)));
    findings.push(...(await checkRestart(root, process)));
  }
  // Remove duplicates, because every child process of nova-compute produces the same findings.
  if (processes.length > 0) return [...new Map(findings.map((finding) => [finding.message, finding])).values()];
  return await checkSettings(host, gateway, { files: await readNovaFiles({ root }), root }, { signal });
}

/** A stopped node cannot evict anything, so Nova's scheduler must not allocate the cache's disk space to instances. */
async function checkReservation({ config, root }: Host, instancesPath: string, files: NovaFiles): Promise<Finding[]> {
  const { ok, warning } = findingsOf('nova');
  const { imagesType, reservedDiskMib } = parseNovaConfig(files.texts);
  const isShared = await isSameDisk(instancesPath, join(root, config.node.dataDirectory));
  if (files.unreadable.length > 0 || !isShared || NOT_IN_FILES.includes(imagesType)) return [];
  const cacheMib = Math.ceil(config.cache.maxBytes / 2 ** 20);
  if (reservedDiskMib >= cacheMib) return [ok("Nova's scheduler leaves room for the cache")];
  return [
    warning(
      `the cache may take ${formatBytes(config.cache.maxBytes)} on the disk of the instances, but Nova's scheduler leaves only ${formatBytes(reservedDiskMib * 2 ** 20)}. While the node is stopped, guests could find the disk full`,
      `Set "reserved_host_disk_mb = ${cacheMib}" or more in the section [DEFAULT] of nova.conf, and restart nova-compute. Or lower cache.maxBytes.`,
    ),
  ];
}

async function checkRestart(root: string, process: NovaProcess): Promise<Finding[]> {
  if (!(await hasNewerSettings(root, process))) return [];
  return [
    findingsOf('nova').warning(
      'nova.conf has changed since nova-compute started, so Nova may not use Quarry yet',
      'Restart nova-compute.',
    ),
  ];
}

/**
 * `instancesPath` must be Nova's instances directory, because the daemon looks there for stale disks from failed
 * unshelves.
 */
async function checkDirectory(instancesPath: string, process: NovaProcess, files: NovaFiles): Promise<Finding[]> {
  if (files.unreadable.length > 0) return [];
  const ofNova = parseNovaConfig(files.texts).instancesPath;
  if (await isDirectoryOfNova(instancesPath, process, ofNova)) return [];
  return [
    findingsOf('nova').warning(
      `the guard against the old disk of a failed unshelve is off: ${instancesPath} is not the ${ofNova} of nova-compute`,
      'Set nova.instancesPath to that directory. In a container, mount the volume of Nova.',
    ),
  ];
}

/** Checks Nova's `[glance]` settings. `root` is the root directory as seen by nova-compute. */
async function checkSettings(
  { config, clock }: Host,
  gateway: Address,
  { files: { texts, unreadable }, root }: { readonly files: NovaFiles; readonly root: string },
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('nova');
  const unchecked = (why: string, what: string): Finding[] => [
    warning(`cannot check whether Nova uses Quarry: ${why}`, what),
  ];
  if (unreadable.length > 0) return unchecked(`cannot read ${unreadable.join(', ')}`, 'Run this command as root.');
  if (texts.length === 0)
    return unchecked(
      'no nova-compute runs, and there is no /etc/nova/nova.conf',
      'Start nova-compute. Run this command as root, on the host or in a container that sees its processes.',
    );

  const valueOf = glanceSettingsIn(texts);
  const endpoint = valueOf('endpoint_override');
  const hasPlugIn = existsSync(join(root, PLUG_IN_SETTINGS));
  const withPlugIn = ok(`Nova is set to download images with the plug-in (${PLUG_IN_SETTINGS})`);
  const gatewayUrl = `http://${ANY_ADDRESS.has(gateway.host) ? `127.0.0.1:${gateway.port}` : config.gateway.listen}`;
  const advice = `Set "endpoint_override = ${gatewayUrl}" in the section [glance] of nova.conf, and restart nova-compute.`;
  const bypassed = (message: string, what = advice): Finding[] => [hasPlugIn ? withPlugIn : warning(message, what)];

  if (/^(true|yes|on|1)$/i.test(valueOf('enable_rbd_download')))
    return [
      warning(
        '[glance] enable_rbd_download is on, so Nova reads images from Ceph without Quarry',
        `Turn it off. ${advice}`,
      ),
    ];
  if (valueOf('api_servers') !== '')
    return bypassed(
      '[glance] api_servers is set in nova.conf, so Nova ignores endpoint_override',
      `Remove api_servers, or give it an empty value. ${advice}`,
    );
  if (endpoint === '') return bypassed('Nova does not use Quarry: [glance] endpoint_override is not set in nova.conf');
  const setting = `[glance] endpoint_override of Nova is ${JSON.stringify(endpoint)}`;
  const url = /^https?:\/\/[^\s#]+$/.test(endpoint) ? URL.parse(endpoint) : null;
  if (!url) return [error(`${setting}, which is not a URL`, advice)];
  if (isAddressOf(gateway, url))
    return url.protocol === 'http:' && /^(\/v2[.\d]*)?\/*$/.test(url.pathname)
      ? [ok(`Nova is set to use the gateway at ${endpoint}`)]
      : [error(`${setting}, but the gateway is at ${gatewayUrl}`, advice)];
  try {
    return (await isGateway(clock, url, { signal }))
      ? [ok(`Nova is set to use ${endpoint}, which leads to a gateway`)]
      : bypassed(
          `Nova does not use Quarry: ${setting}, and another server answers there`,
          `${advice} If this is a proxy, check that it reaches the gateway.`,
        );
  } catch (cause) {
    signal.throwIfAborted();
    const why = isTimeout(cause) ? 'timeout' : (errorCode(cause) ?? messageOf(cause));
    return [error(`${setting}, which does not answer: ${why}`, `${advice} If this is a proxy, start it.`)];
  }
}
