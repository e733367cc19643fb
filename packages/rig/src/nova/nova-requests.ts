/**
 * The request sequences that Nova sends to Glance, and helpers that replay them with one curl process over one
 * connection.
 */
import { createHash, randomUUID } from 'node:crypto';
import { unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Place } from '../network/test-network.ts';
import { PartError } from '../system/part-error.ts';
import { runToEnd } from '../system/processes.ts';

export interface NovaRequest {
  readonly method: 'GET' | 'POST' | 'PATCH' | 'PUT' | 'DELETE';
  readonly path: string;
  readonly body?: { readonly type: string; readonly json: unknown };
  /** Whether `CurlOptions.file` receives the response body or supplies the request body. */
  readonly file?: 'received' | 'sent';
}

const PATCH_TYPE = 'application/openstack-images-v2.1-json-patch';

/**
 * The requests of an unshelve: nova-conductor reads the image metadata, then nova-compute downloads the image and
 * checks its format.
 */
export function unshelveRequests(id: string): readonly NovaRequest[] {
  const displayed = get(`/v2/images/${id}`);
  const schema = get('/v2/schemas/image');
  return [displayed, schema, displayed, { ...get(`/v2/images/${id}/file`), file: 'received' }, displayed, schema];
}

/** Nova deletes the snapshot once the instance is running again. */
export function deleteRequest(id: string): NovaRequest {
  return { method: 'DELETE', path: `/v2/images/${id}` };
}

/** Derives a stable instance UUID from the snapshot's name in the scenario. */
export function instanceOf(name: string): string {
  const hex = createHash('md5').update(name).digest('hex');
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/** The properties that nova-api sets on a shelved instance's snapshot. */
export function snapshotProperties(name: string, baseId?: string): Readonly<Record<string, unknown>> {
  return {
    name: `${name}-shelved`,
    min_ram: 0,
    min_disk: 0,
    image_type: 'snapshot',
    instance_uuid: instanceOf(name),
    ...(baseId === undefined ? {} : { base_image_ref: baseId }),
  };
}

/** The request with which nova-api creates a snapshot's metadata. The response contains the image ID. */
export function createImageRequest(name: string, baseId?: string): NovaRequest {
  const json = { ...snapshotProperties(name, baseId), visibility: 'private' };
  return { method: 'POST', path: '/v2/images', body: { type: 'application/json', json } };
}

/** The requests with which nova-compute uploads a snapshot's data. The last response is the image metadata. */
export function shelveRequests(id: string, format: 'raw' | 'qcow2' = 'raw'): readonly NovaRequest[] {
  const displayed = get(`/v2/images/${id}`);
  const schema = get('/v2/schemas/image');
  const json = Object.entries({
    disk_format: format,
    container_format: 'bare',
    image_location: 'snapshot',
    image_state: 'available',
  }).map(([name, value]) => ({ op: 'add', path: `/${name}`, value }));
  return [
    displayed,
    schema,
    displayed,
    { method: 'PATCH', path: `/v2/images/${id}`, body: { type: PATCH_TYPE, json } },
    displayed,
    schema,
    { method: 'PUT', path: `/v2/images/${id}/file`, file: 'sent' },
    displayed,
  ];
}

export interface CurlOptions {
  readonly url: string;
  readonly token: string;
  readonly file?: string;
  /** Whether curl prints the last response body. */
  readonly printsLast?: boolean;
  /** Number of retries after a transient error, at one-second intervals. */
  readonly retries?: number;
}

/** Builds curl arguments that send the requests in sequence and stop at the first error. */
export function curlArguments(requests: readonly NovaRequest[], options: CurlOptions): readonly string[] {
  const fileOf = ({ path }: NovaRequest): string => {
    if (options.file === undefined) throw new TypeError(`the request for ${path} requires a file`);
    return options.file;
  };
  const requestId = `req-${randomUUID()}`;
  return requests.flatMap((request, index) => {
    const { method, path, body, file } = request;
    const isPrinted = options.printsLast === true && index === requests.length - 1;
    const output = isPrinted ? [] : ['--output', file === 'received' ? fileOf(request) : '/dev/null'];
    return [
      index > 0 ? '--next' : '--fail-early',
      '--silent',
      '--show-error',
      '--fail',
      ...(options.retries === undefined ? [] : ['--retry', String(options.retries), '--retry-delay', '1']),
      ...(method === 'GET' || method === 'PUT' ? [] : ['--request', method]),
      '--header',
      `X-Auth-Token: ${options.token}`,
      '--header',
      `X-OpenStack-Request-ID: ${requestId}`,
      '--header',
      `Content-Type: ${body?.type ?? 'application/octet-stream'}`,
      ...(body ? ['--data', JSON.stringify(body.json)] : []),
      // Nova sends neither Content-Length nor "Expect: 100-continue".
      ...(file === 'sent'
        ? ['--upload-file', fileOf(request), '--header', 'Transfer-Encoding: chunked', '--header', 'Expect:']
        : []),
      ...output,
      `${options.url}${path}`,
    ];
  });
}

/**
 * Uploads a snapshot as Nova does and returns its ID. The `curl` callback runs curl on the host and returns its output.
 * @throws PartError
 */
export async function shelveSnapshot(
  curl: (args: readonly string[]) => Promise<string>,
  snapshot: {
    readonly name: string;
    readonly file: string;
    readonly glanceUrl: string;
    readonly token: string;
    readonly baseId?: string | undefined;
    /** Where the image data is uploaded. Defaults to `glanceUrl`. */
    readonly uploadUrl?: string;
  },
): Promise<string> {
  const { name, file, glanceUrl, token, baseId, uploadUrl = glanceUrl } = snapshot;
  const options = { token, file, printsLast: true };
  const created = await curl(curlArguments([createImageRequest(name, baseId)], { ...options, url: glanceUrl }));
  const { id } = JSON.parse(created) as { readonly id?: unknown };
  if (typeof id !== 'string') throw new PartError(`Glance did not create an image: ${created}`);
  const uploaded = await curl(
    curlArguments(shelveRequests(id, file.endsWith('.qcow2') ? 'qcow2' : 'raw'), { ...options, url: uploadUrl }),
  );
  const { status } = JSON.parse(uploaded) as { readonly status?: unknown };
  if (status !== 'active') throw new PartError(`${name} was uploaded, but its status in Glance is ${String(status)}`);
  return id;
}

function get(path: string): NovaRequest {
  return { method: 'GET', path };
}

const QUIET = ['--silent', '--show-error', '--fail-early'];

/**
 * Runs curl on a host and returns its output.
 * @throws PartError on any HTTP error
 */
export async function curl(place: Place, args: readonly string[], { signal }: Abortable): Promise<string> {
  return (await runToEnd(['curl', ...QUIET, ...args], { prefix: place.prefix, signal })).stdout;
}

/** A pre-started curl process. It behaves like `curl()`, but can be called only once. */
export type ReadyCurl = (args: readonly string[], abortOptions: Abortable) => Promise<string>;

/**
 * Starts a curl process that waits for its arguments on standard input. Nova is already running when an unshelve
 * starts, whereas spawning a process while many daemons are busy would add a delay.
 */
export function startCurl(place: Place, { signal }: Abortable): ReadyCurl {
  const config = Promise.withResolvers<string>();
  const abandoned = new AbortController();
  const run = runToEnd(['curl', '--config', '-'], {
    prefix: place.prefix,
    signal: AbortSignal.any([signal, abandoned.signal]),
    input: config.promise,
  });
  run.catch(() => {}); // unhandled if this client is never used
  return async (args, abortOptions) => {
    abortOptions.signal.throwIfAborted();
    config.resolve(curlConfig([...QUIET, ...args]));
    try {
      return (await unlessAborted(run, abortOptions)).stdout;
    } finally {
      abandoned.abort();
    }
  };
}

/** The curl options used here that take no value. */
const FLAGS = new Set(['--fail', '--fail-early', '--next', '--show-error', '--silent']);

/** Converts curl arguments to the config file format (see `--config` in curl(1)). */
function curlConfig(args: readonly string[]): string {
  const lines: string[] = [];
  for (let at = 0; at < args.length; at += 1) {
    const arg = args[at] ?? '';
    if (FLAGS.has(arg)) lines.push(arg);
    else if (!arg.startsWith('--')) lines.push(`--url ${quoted(arg)}`);
    else lines.push(`${arg} ${quoted(args[(at += 1)] ?? '')}`);
  }
  return `${lines.join('\n')}\n`;
}

function quoted(value: string): string {
  return `"${value.replace(/["\\]/g, '\\$&')}"`;
}
