/** Finds out where nova-compute sends its requests for images. */
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { parseNovaSettings, type NovaProcess } from '@quarry/nova/host';
import { requestOverHttp, within, type Abortable, type Clock } from '@quarry/runtime';

export interface Address {
  readonly host: string;
  readonly port: number;
}

const NOVA_SETTINGS = ['nova.conf', 'nova-compute.conf', 'nova.conf.d', 'nova-compute.conf.d'];
const ANSWER_WITHIN_MS = 5000;
/** A container copies nova.conf after its process has started. */
const COPY_WITHIN_MS = 60_000;
/** The unit of times in /proc (USER_HZ in proc(5)). */
const TICK_MS = 10;
export const ANY_ADDRESS: ReadonlySet<string> = new Set(['0.0.0.0', '::']);

/** Returns a function that gives the value of a name in the section [glance], or an empty text. */
export function glanceSettingsIn(texts: readonly string[]): (name: string) => string {
  const settings = parseNovaSettings(texts);
  return (name) => (settings.get(`glance.${name}`) ?? '').replace(/^(["'])(.*)\1$/, '$2');
}

/** Whether the settings have changed since this process has read them. Nova reads them only when it starts. */
export async function hasNewerSettings(root: string, { directory, startTicks }: NovaProcess): Promise<boolean> {
  const kernel = await readFile(join(root, 'proc/stat'), 'utf8').catch(() => ''); // a container can hide it
  const startedAtMs = 1000 * Number(/^btime (\d+)/m.exec(kernel)?.[1]) + TICK_MS * Number(startTicks);
  const files = await Promise.all(
    NOVA_SETTINGS.map((name) => stat(join(directory, 'root/etc/nova', name)).catch(() => undefined)), // Nova has only some
  );
  return files.some((file) => file !== undefined && file.mtimeMs > startedAtMs + COPY_WITHIN_MS);
}

export function isAddressOf({ host, port }: Address, url: URL): boolean {
  const named = url.hostname.replace(/^\[|\]$/g, '');
  const isLocal = (name: string): boolean => ['localhost', '127.0.0.1', '::1'].includes(name);
  const isHost = named === host || (isLocal(named) && isLocal(host) && [named, host].includes('localhost'));
  const isAny = isLocal(named) && ANY_ADDRESS.has(host) && (named !== '::1' || host === '::');
  return (isHost || isAny) && Number(url.port || (url.protocol === 'http:' ? 80 : 443)) === port;
}

/** The gateway itself answers `OPTIONS` with `Max-Forwards: 0`, also behind a proxy. Its answer is empty plain text. */
export async function isGateway(clock: Clock, url: URL, { signal }: Abortable): Promise<boolean> {
  const { status, headers, body } = await within(clock, ANSWER_WITHIN_MS, signal, (options) =>
    requestOverHttp(url, { method: 'OPTIONS', headers: { 'max-forwards': '0' }, ...options }),
  );
  body.destroy();
  return status === 200 && headers['content-type'] === 'text/plain' && headers['content-length'] === '0';
}
