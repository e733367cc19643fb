/** Determines which endpoint nova-compute uses for image requests. */
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { findNovaProcesses, type NovaProcess } from '@quarry/nova/host';
import { hostOfUrl, requestOverHttp, within, type Abortable, type Clock, type HttpServer } from '@quarry/runtime';

export interface Address {
  readonly host: string;
  readonly port: number;
}

const NOVA_SETTINGS = ['nova.conf', 'nova-compute.conf', 'nova.conf.d', 'nova-compute.conf.d'];
/** Includes the DNS lookup, which takes 5 s if the first name server is down. */
const RESPONSE_TIMEOUT_MS = 9000;
/** Grace period for containers, which copy nova.conf into place after their main process has started. */
const COPY_WITHIN_MS = 60_000;
/** The unit of time values in /proc (USER_HZ in proc(5)). */
const TICK_MS = 10;
export const ANY_ADDRESS: ReadonlySet<string> = new Set(['0.0.0.0', '::']);

/** Lists the nova-compute processes that run as root or as the owner of the instances directory. */
export async function findNovaComputes(root: string, instancesPath: string): Promise<readonly NovaProcess[]> {
  const owner = await stat(join(root, instancesPath)).catch(() => undefined); // a seeder has no such directory
  return await findNovaProcesses(root, owner?.uid || undefined);
}

/** Returns the value of `endpoint_override` for a gateway that listens on this address. */
export function gatewayUrlOf({ host, port }: Address): string {
  if (ANY_ADDRESS.has(host)) return `http://127.0.0.1:${port}`;
  return `http://${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/** Whether Nova's configuration has changed since the given Nova process started. Nova reads it only at startup. */
export async function hasNewerSettings(root: string, { directory, startTicks }: NovaProcess): Promise<boolean> {
  const kernel = await readFile(join(root, 'proc/stat'), 'utf8').catch(() => ''); // may be hidden in a container
  const startedAtMs = 1000 * Number(/^btime (\d+)/m.exec(kernel)?.[1]) + TICK_MS * Number(startTicks);
  const files = await Promise.all(
    NOVA_SETTINGS.map((name) => stat(join(directory, 'root/etc/nova', name)).catch(() => undefined)), // not all exist
  );
  return files.some((file) => file !== undefined && file.mtimeMs > startedAtMs + COPY_WITHIN_MS);
}

export function isAddressOf({ host, port }: Address, url: URL): boolean {
  const named = hostOfUrl(url);
  const isLocal = (name: string): boolean => ['localhost', '127.0.0.1', '::1'].includes(name);
  const isHost = named === host || (isLocal(named) && isLocal(host) && [named, host].includes('localhost'));
  const isAny = isLocal(named) && ANY_ADDRESS.has(host) && (named !== '::1' || host === '::');
  return (isHost || isAny) && Number(url.port || (url.protocol === 'http:' ? 80 : 443)) === port;
}

/**
 * Detects whether `url` leads to the gateway, even through a proxy. The gateway does not forward an `OPTIONS` request
 * with `Max-Forwards: 0`, and instead returns an empty text/plain response.
 */
export async function isGateway(clock: Clock, { url, caFile }: HttpServer, { signal }: Abortable): Promise<boolean> {
  const { status, headers, body } = await within(clock, RESPONSE_TIMEOUT_MS, signal, (options) =>
    requestOverHttp(url, { method: 'OPTIONS', headers: { 'max-forwards': '0' }, caFile, ...options }),
  );
  body.destroy();
  return status === 200 && headers['content-type'] === 'text/plain' && headers['content-length'] === '0';
}
