import { existsSync } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Finding } from '@quarry/summaries';
import { errorCode, isTimeout, messageOf, requestOverHttp, within, type Abortable } from '@quarry/runtime';
import { findNovaProcesses, isDirectoryOfNova, parseNovaConfig, parseNovaSettings } from '@quarry/nova/host';
import { readFilesOfProcess, readNovaFiles, type NovaFiles, type NovaProcess } from '@quarry/nova/host';
import { novaSectionOf } from '../../../config/nova-section.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';

type Host = Pick<ExaminedHost, 'config' | 'root' | 'clock'>;
interface Address {
  readonly host: string;
  readonly port: number;
}

const ANSWER_WITHIN_MS = 5000;
const PLUG_IN_SETTINGS = '/etc/nova/quarry.conf';
/** A container copies nova.conf after its process has started. */
const COPY_WITHIN_MS = 60_000;
/** The unit of times in /proc (USER_HZ in proc(5)). */
const TICK_MS = 10;
const ANY_ADDRESS = new Set(['0.0.0.0', '::']);

/**
 * Checks that nova-compute sends its requests for images to the gateway. A running one shows its own files, also in a
 * container. The command runs this check, not the daemon: root may read nova.conf, and the user of the daemon may not.
 * Rejects only with the signal's reason.
 */
export async function checkNova(host: Host, { signal }: Abortable): Promise<readonly Finding[]> {
  const { config, root } = host;
  const gateway = parseHostAndPort(config.gateway.listen);
  if (!gateway || config.gateway.glance === '') return [];
  const findings: Finding[] = [];
  const instancesPath = join(root, novaSectionOf(config).instancesPath);
  const owner = await stat(instancesPath).catch(() => undefined); // `checkDirectory` reports it
  const processes = await findNovaProcesses(root, owner?.uid || undefined);
  for (const process of processes) {
    const nova = { files: await readFilesOfProcess(process), root: join(process.directory, 'root') };
    findings.push(...(await checkSettings(host, gateway, nova, { signal })));
    findings.push(...(await checkDirectory(instancesPath, process, nova.files)));
    findings.push(...(await checkRestart(root, process)));
  }
  // Each of its children has the same findings.
  if (processes.length > 0) return [...new Map(findings.map((finding) => [finding.message, finding])).values()];
  return await checkSettings(host, gateway, { files: await readNovaFiles({ root }), root }, { signal });
}

/** Nova reads its settings only when it starts. */
async function checkRestart(root: string, { directory, startTicks }: NovaProcess): Promise<Finding[]> {
  const kernel = await readFile(join(root, 'proc/stat'), 'utf8').catch(() => ''); // a container can hide it
  const startedAtMs = 1000 * Number(/^btime (\d+)/m.exec(kernel)?.[1]) + TICK_MS * Number(startTicks);
  const file = await stat(join(directory, 'root/etc/nova/nova.conf')).catch(() => undefined); // Nova may use others
  const hasChanged = file !== undefined && file.mtimeMs > startedAtMs + COPY_WITHIN_MS;
  if (!hasChanged) return [];
  return [
    findingsOf('nova').warning(
      'nova.conf has changed since nova-compute started, so Nova may not use Quarry yet',
      'Restart nova-compute.',
    ),
  ];
}

/** The daemon looks for the old disk of a failed unshelve in `instancesPath`. */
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

/** `root` is the root directory of nova-compute. */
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

  const settings = parseNovaSettings(texts);
  const valueOf = (name: string): string => (settings.get(`glance.${name}`) ?? '').replace(/^(["'])(.*)\1$/, '$2');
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
  // The gateway is not asked: a request to its socket would make systemd start a daemon that an operator has stopped.
  if (isAddressOf(gateway, url))
    return url.protocol === 'http:' && /^(\/v2[.\d]*)?\/*$/.test(url.pathname)
      ? [ok(`Nova is set to use the gateway at ${endpoint}`)]
      : [error(`${setting}, but the gateway is at ${gatewayUrl}`, advice)];
  try {
    return (await within(clock, ANSWER_WITHIN_MS, signal, (options) => isGateway(url, options)))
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

function isAddressOf({ host, port }: Address, url: URL): boolean {
  const named = url.hostname.replace(/^\[|\]$/g, '');
  const isLocal = (name: string): boolean => ['localhost', '127.0.0.1', '::1'].includes(name);
  const isHost = named === host || (isLocal(named) && isLocal(host) && [named, host].includes('localhost'));
  const isAny = isLocal(named) && ANY_ADDRESS.has(host) && (named !== '::1' || host === '::');
  return (isHost || isAny) && Number(url.port || (url.protocol === 'http:' ? 80 : 443)) === port;
}

/** The gateway itself answers `OPTIONS` with `Max-Forwards: 0`, also behind haproxy. Its answer is empty plain text. */
async function isGateway(url: URL, { signal }: Abortable): Promise<boolean> {
  const { status, headers, body } = await requestOverHttp(url, {
    method: 'OPTIONS',
    headers: { 'max-forwards': '0' },
    signal,
  });
  body.destroy();
  return status === 200 && headers['content-type'] === 'text/plain' && headers['content-length'] === '0';
}
