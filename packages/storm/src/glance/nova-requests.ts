/** The requests that Nova sends to Glance, and how one curl sends them over one connection. */
import { createHash, randomUUID } from 'node:crypto';
import { unlessAborted } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import type { Place } from '../network/test-network.ts';
import { LoadTestError } from '../load-test-error.ts';
import { runToEnd } from '../toolkit/processes.ts';

export interface NovaRequest {
  readonly method: 'GET' | 'POST' | 'PATCH' | 'PUT' | 'DELETE';
  readonly path: string;
  readonly body?: { readonly type: string; readonly json: unknown };
  /** Whether the file of `CurlOptions` receives the answer, or is the body of the request. */
  readonly file?: 'received' | 'sent';
}

const PATCH_TYPE = 'application/openstack-images-v2.1-json-patch';

/** For an unshelve: nova-conductor reads the record, nova-compute downloads the image, then checks its format. */
export function unshelveRequests(id: string): readonly NovaRequest[] {
  const displayed = get(`/v2/images/${id}`);
  const schema = get('/v2/schemas/image');
  return [displayed, schema, displayed, { ...get(`/v2/images/${id}/file`), file: 'received' }, displayed, schema];
}

/** Nova deletes the snapshot when the instance runs again. */
export function deleteRequest(id: string): NovaRequest {
  return { method: 'DELETE', path: `/v2/images/${id}` };
}

/** The id of the instance whose snapshot has this name in the storm. */
export function instanceOf(name: string): string {
  const hex = createHash('md5').update(name).digest('hex');
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/** The properties that nova-api gives the snapshot of a shelved instance. */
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

/** nova-api creates the record of a snapshot. The answer has its id. */
export function createImageRequest(name: string, baseId?: string): NovaRequest {
  const json = { ...snapshotProperties(name, baseId), visibility: 'private' };
  return { method: 'POST', path: '/v2/images', body: { type: 'application/json', json } };
}

/** nova-compute uploads the data of a snapshot. The last answer is the record. */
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
  /** Whether curl prints the last answer. */
  readonly printsLast?: boolean;
  /** Number of retries after a temporary error, one second apart. */
  readonly retries?: number;
}

/** Arguments of a curl that sends the requests one after the other, and ends with the first error. */
export function curlArguments(requests: readonly NovaRequest[], options: CurlOptions): readonly string[] {
  const fileOf = ({ path }: NovaRequest): string => {
    if (options.file === undefined) throw new TypeError(`${path} needs a file`);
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
      // Nova sends neither the length of the data nor "Expect: 100-continue".
      ...(file === 'sent'
        ? ['--upload-file', fileOf(request), '--header', 'Transfer-Encoding: chunked', '--header', 'Expect:']
        : []),
      ...output,
      `${options.url}${path}`,
    ];
  });
}

/**
 * Uploads a snapshot as Nova does, and returns its id. `curl` runs one on the host and returns its output.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function shelveSnapshot(
  curl: (words: readonly string[]) => Promise<string>,
  snapshot: {
    readonly name: string;
    readonly file: string;
    readonly glanceUrl: string;
    readonly token: string;
    readonly baseId?: string | undefined;
    /** Where the data is sent. Default: to Glance. */
    readonly uploadUrl?: string;
  },
): Promise<string> {
  const { name, file, glanceUrl, token, baseId, uploadUrl = glanceUrl } = snapshot;
  const options = { token, file, printsLast: true };
  const created = await curl(curlArguments([createImageRequest(name, baseId)], { ...options, url: glanceUrl }));
  const { id } = JSON.parse(created) as { readonly id?: unknown };
  if (typeof id !== 'string')
    throw new LoadTestError('STORM_PART_FAILED', `Glance did not create an image: ${created}`);
  const uploaded = await curl(
    curlArguments(shelveRequests(id, file.endsWith('.qcow2') ? 'qcow2' : 'raw'), { ...options, url: uploadUrl }),
  );
  const { status } = JSON.parse(uploaded) as { readonly status?: unknown };
  if (status !== 'active')
    throw new LoadTestError('STORM_PART_FAILED', `${name} was uploaded, but its status in Glance is ${String(status)}`);
  return id;
}

function get(path: string): NovaRequest {
  return { method: 'GET', path };
}

const QUIET = ['--silent', '--show-error', '--fail-early'];

/** Runs curl on a host and returns its output. @throws LoadTestError STORM_PART_FAILED for every HTTP error */
export async function curl(place: Place, words: readonly string[], { signal }: Abortable): Promise<string> {
  return (await runToEnd(['curl', ...QUIET, ...words], { prefix: place.prefix, signal })).stdout;
}

/** Like `curl`, for one call. */
export type ReadyCurl = (words: readonly string[], abortOptions: Abortable) => Promise<string>;

/**
 * Starts a curl that waits for its arguments. Nova runs long before an unshelve, but a process that starts while many
 * daemons are busy starts late.
 */
export function startCurl(place: Place, { signal }: Abortable): ReadyCurl {
  const config = Promise.withResolvers<string>();
  const abandoned = new AbortController();
  const run = runToEnd(['curl', '--config', '-'], {
    prefix: place.prefix,
    signal: AbortSignal.any([signal, abandoned.signal]),
    input: config.promise,
  });
  run.catch(() => {}); // it may never be used
  return async (words, abortOptions) => {
    abortOptions.signal.throwIfAborted();
    config.resolve(curlConfig([...QUIET, ...words]));
    try {
      return (await unlessAborted(run, abortOptions)).stdout;
    } finally {
      abandoned.abort();
    }
  };
}

/** Options without a value, of those that are used here. */
const FLAGS = new Set(['--fail', '--fail-early', '--next', '--show-error', '--silent']);

/** Arguments of curl as its configuration file (curl(1), `--config`). */
function curlConfig(words: readonly string[]): string {
  const lines: string[] = [];
  for (let at = 0; at < words.length; at += 1) {
    const word = words[at] ?? '';
    if (FLAGS.has(word)) lines.push(word);
    else if (!word.startsWith('--')) lines.push(`--url ${quoted(word)}`);
    else lines.push(`${word} ${quoted(words[(at += 1)] ?? '')}`);
  }
  return `${lines.join('\n')}\n`;
}

function quoted(value: string): string {
  return `"${value.replace(/["\\]/g, '\\$&')}"`;
}
