import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, formatBytes, isTimeout, messageOf, type Abortable } from '@quarry/runtime';
import { isDirectoryOfNova, parseNovaConfig, parseNovaSettings } from '@quarry/nova/host';
import { readFilesOfProcess, readNovaFiles, type NovaFiles, type NovaProcess } from '@quarry/nova/host';
import { PLUG_IN_SETTINGS, routeOf, type NovaRoute } from '@quarry/nova/host';
import { isSameDisk } from '../../../common/is-same-disk.ts';
import {
  findNovaComputes,
  gatewayUrlOf,
  hasNewerSettings,
  isAddressOf,
  isGateway,
} from '../../../common/nova-endpoint.ts';
import type { Address } from '../../../common/nova-endpoint.ts';
import { findProxyProblem } from '../../../common/nova-proxy.ts';
import { novaSectionOf } from '../../../config/nova-section.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

type Host = Pick<ExaminedHost, 'config' | 'root' | 'clock'>;

/**
 * With these `images_type` values, instance disks are not in the instances directory, so Nova's disk reservation does
 * not apply to it.
 */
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
  const processes = await findNovaComputes(root, novaSectionOf(config).instancesPath);
  for (const process of processes) {
    const nova = { files: await readFilesOfProcess(process), root: join(process.directory, 'root') };
    findings.push(...(await checkSettings(host, gateway, nova, { signal })));
    findings.push(...checkTimeout(nova.files));
    findings.push(...(await checkDirectory(instancesPath, process, nova.files)));
    findings.push(...(await checkReservation(host, instancesPath, nova.files)));
    findings.push(...(await checkRestart(root, process)));
  }
  // Remove duplicates, because every child process of nova-compute produces the same findings.
  if (processes.length > 0) return [...new Map(findings.map((finding) => [finding.message, finding])).values()];
  const files = await readNovaFiles({ root });
  return [...(await checkSettings(host, gateway, { files, root }, { signal })), ...checkTimeout(files)];
}

/** The gateway sends nothing while it prepares a disk or waits for a seeder, which Nova's timeout takes for a failure. */
function checkTimeout({ texts, unreadable }: NovaFiles): Finding[] {
  const seconds = parseNovaSettings(texts).text('glance.timeout');
  if (seconds === '' || unreadable.length > 0) return [];
  return [
    findingsOf('nova').warning(
      `[glance] timeout is set in nova.conf, so Nova abandons a fast unshelve that takes longer than ${seconds} s and downloads the whole snapshot instead`,
      'Remove timeout from the [glance] section of nova.conf, and restart nova-compute.',
    ),
  ];
}

/**
 * Checks that Nova reserves disk space for the cache. A stopped node cannot evict anything, so the scheduler must not
 * allocate that space to instances.
 */
async function checkReservation({ config, root }: Host, instancesPath: string, files: NovaFiles): Promise<Finding[]> {
  const { ok, warning } = findingsOf('nova');
  const { imagesType, reservedDiskMib } = parseNovaConfig(files.texts);
  const isShared = await isSameDisk(instancesPath, join(root, config.node.dataDirectory));
  if (files.unreadable.length > 0 || !isShared || NOT_IN_FILES.includes(imagesType)) return [];
  const cacheMib = Math.ceil(config.cache.maxBytes / 2 ** 20);
  if (reservedDiskMib >= cacheMib) return [ok("Nova's scheduler reserves enough disk space for the cache")];
  return [
    warning(
      `the cache can use up to ${formatBytes(config.cache.maxBytes)} of the disk that holds the instances, but Nova's scheduler reserves only ${formatBytes(reservedDiskMib * 2 ** 20)}. While the node daemon is stopped, guests could run out of disk space`,
      `Set "reserved_host_disk_mb = ${cacheMib}" or higher in the [DEFAULT] section of nova.conf and restart nova-compute, or lower cache.maxBytes.`,
    ),
  ];
}

async function checkRestart(root: string, process: NovaProcess): Promise<Finding[]> {
  if (!(await hasNewerSettings(root, process))) return [];
  return [
    findingsOf('nova').warning(
      'nova.conf has changed since nova-compute started, so Nova might not be using Quarry yet',
      'Restart nova-compute.',
    ),
  ];
}

/**
 * Checks that `instancesPath` is Nova's instances directory, because the daemon looks there for stale disks from failed
 * unshelves.
 */
async function checkDirectory(instancesPath: string, process: NovaProcess, files: NovaFiles): Promise<Finding[]> {
  if (files.unreadable.length > 0) return [];
  const ofNova = parseNovaConfig(files.texts).instancesPath;
  if (await isDirectoryOfNova(instancesPath, process, ofNova)) return [];
  return [
    findingsOf('nova').warning(
      `stale disks from failed unshelves cannot be detected: ${instancesPath} is not nova-compute's instances directory (${ofNova})`,
      "Set nova.instancesPath to that directory. If Quarry runs in a container, mount Nova's volume.",
    ),
  ];
}

/**
 * The part of `checkNova` that the daemon can run in the background, with the settings that the disk writer has read:
 * the errors that make every image request fail. A Nova that bypasses the gateway is noticed by its downloads instead.
 */
export async function checkRouteErrors(
  host: Host,
  route: NovaRoute | undefined,
  options: Abortable,
): Promise<Finding[]> {
  const gateway = parseHostAndPort(host.config.gateway.listen);
  if (!gateway || !route) return [];
  return (await checkRoute(host, gateway, route, options))
    .filter(({ level }) => level === 'error')
    .map((finding) => ({ ...finding, cause: 'nova-endpoint', slowsUnshelves: true }));
}

function unchecked(why: string, advice: string): Finding[] {
  return [findingsOf('nova').warning(`cannot check whether Nova uses Quarry: ${why}`, advice)];
}

/** Checks Nova's `[glance]` settings. `root` is the root directory as seen by nova-compute. */
async function checkSettings(
  host: Host,
  gateway: Address,
  { files, root }: { readonly files: NovaFiles; readonly root: string },
  options: Abortable,
): Promise<readonly Finding[]> {
  const { texts, unreadable } = files;
  if (unreadable.length > 0)
    return unchecked(`cannot read ${unreadable.join(', ')}`, 'Run this command as root, and correct any invalid line.');
  if (texts.length === 0)
    return unchecked(
      'nova-compute is not running, and /etc/nova/nova.conf does not exist',
      "Start nova-compute. Run this command as root, either on the host or in a container that can see the host's processes.",
    );
  return await checkRoute(host, gateway, routeOf(files, root), options);
}

async function checkRoute(
  { config, clock }: Host,
  gateway: Address,
  { endpoint, hasApiServers, downloadsFromCeph, hasPlugIn, proxyVariables }: NovaRoute,
  { signal }: Abortable,
): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('nova');
  const withPlugIn = ok(`Nova is configured to download images with the plug-in (${PLUG_IN_SETTINGS})`);
  const gatewayUrl = gatewayUrlOf(gateway);
  const advice = `Set "endpoint_override = ${gatewayUrl}" in the [glance] section of nova.conf, and restart nova-compute.`;
  const proxy = findProxyProblem(proxyVariables, new URL(gatewayUrl), { isInUse: false });
  const beforeSwitch = proxy ? [warning(proxy.message, proxy.advice)] : [];
  // The plug-in ignores web proxies.
  const bypassed = (message: string, what = advice): Finding[] =>
    hasPlugIn ? [withPlugIn] : [...beforeSwitch, warning(message, what)];
  const reached = (url: URL, message: string): Finding[] => {
    const problem = findProxyProblem(proxyVariables, url, { isInUse: true });
    return [problem ? error(problem.message, problem.advice) : ok(message)];
  };

  if (downloadsFromCeph)
    return [
      ...beforeSwitch,
      warning(
        '[glance] enable_rbd_download is enabled, so Nova reads images directly from Ceph and bypasses Quarry',
        `Disable enable_rbd_download. ${advice}`,
      ),
    ];
  if (hasApiServers)
    return bypassed(
      '[glance] api_servers is set in nova.conf, so Nova ignores endpoint_override',
      `Remove api_servers, or set it to an empty value. ${advice}`,
    );
  if (endpoint === '') return bypassed('Nova is not using Quarry: [glance] endpoint_override is not set in nova.conf');
  const setting = `Nova's [glance] endpoint_override is ${JSON.stringify(endpoint)}`;
  if (/\$\{?[a-z_]/i.test(endpoint))
    return [...beforeSwitch, ...unchecked(`${setting}, which refers to an option that nova.conf does not set`, advice)];
  const url = /^https?:\/\/[^\s#]+$/.test(endpoint) ? URL.parse(endpoint) : null;
  if (!url) return [error(`${setting}, which is not a URL`, advice)];
  if (isAddressOf(gateway, url))
    return url.protocol === 'http:' && /^(\/v2[.\d]*)?\/*$/.test(url.pathname)
      ? reached(url, `Nova is configured to use the gateway at ${endpoint}`)
      : [error(`${setting}, but the gateway is at ${gatewayUrl}`, advice)];
  try {
    return (await isGateway(clock, { url, caFile: config.origin.caFile }, { signal }))
      ? reached(url, `Nova is configured to use ${endpoint}, which reaches a Quarry gateway`)
      : bypassed(
          `Nova is not using Quarry: ${setting}, and the server at that address is not a Quarry gateway`,
          `${advice} If that address is a proxy, check that it forwards to the gateway.`,
        );
  } catch (cause) {
    signal.throwIfAborted();
    const why = isTimeout(cause) ? 'timeout' : (errorCode(cause) ?? messageOf(cause));
    return [
      ...beforeSwitch,
      error(`${setting}, which is unreachable: ${why}`, `${advice} If that address is a proxy, start the proxy.`),
    ];
  }
}
