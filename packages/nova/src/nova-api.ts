import { text } from 'node:stream/consumers';
import { messageOf, requestOverHttp, secureContextOf } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import { BUSY_STATUSES, isNovaBusy, NovaError } from './nova-error.ts';

/** What Nova reports about an instance. Users cannot write any of it. */
export interface NovaInstance {
  readonly vmState: string | undefined;
  readonly taskState: string | undefined;
  /** The image from which the instance is started: during an unshelve, the snapshot. */
  readonly image: string | undefined;
  /** Size of the flavor's root disk in GiB. 0: the disk has the size of the image. */
  readonly flavorGiB: number | undefined;
  readonly project: string | undefined;
  /** SHA-224 of the project's id and the host's name, in hex. Empty if the instance has no host. */
  readonly hostId: string | undefined;
  /** When Nova has last saved the instance, in Unix milliseconds. */
  readonly updatedAtMs?: number | undefined;
}

/** https://docs.openstack.org/api-ref/compute/#show-server-details */
interface ServerAnswer {
  readonly server?: {
    readonly 'OS-EXT-STS:vm_state'?: string;
    readonly 'OS-EXT-STS:task_state'?: string | null;
    readonly tenant_id?: string;
    readonly hostId?: string;
    readonly updated?: string;
    readonly image?: { readonly id?: string };
    readonly flavor?: { readonly disk?: number };
  };
}

/** Headers of a request. Only those with tokens are used. */
export type Tokens = Readonly<Record<string, string>>;

const TOKENS = ['x-auth-token', 'x-service-token'];

export function tokensIn(headers: Tokens): Tokens {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => TOKENS.includes(name)));
}

/** The first version that shows the flavor's sizes with the instance (Pike). */
const MICROVERSION = { 'openstack-api-version': 'compute 2.47' };

/**
 * Timeout for an answer of the Nova API, which is slow in a mass unshelve. Its proxy usually gives up after a minute.
 * Nova alone needs no such answer, so its action must go on without one.
 */
export const NOVA_ANSWER_MS = 60_000;
/** Maximum number of tries of a request that a busy API has reset, or that its proxy has given up. */
const MAX_TRIES = 3;

export interface NovaApi {
  readonly url: string;
  /** Asks with the tokens of a download. Undefined if Nova does not show the instance to this caller. */
  show(
    instance: string,
    caller: { readonly headers: Tokens },
    options: AbortOptions,
  ): Promise<NovaInstance | undefined>;
  /** Rejects unless this is version 2.1 of the Nova API. Its version document needs no token. */
  check(options: AbortOptions): Promise<void>;
}

interface Endpoint {
  readonly url: string;
  /** Certificate authorities that are trusted in addition to those of the host. Empty: none. */
  readonly caFile?: string | undefined;
}

/** `url` ends with the version of the API, as in "http://controller:8774/v2.1". */
export function createNovaApi({ url, caFile }: Endpoint): NovaApi {
  const base = url.replace(/\/+$/, '');
  const get = async (path: string, headers: Readonly<Record<string, string>>, { signal }: AbortOptions) => {
    try {
      const tls = base.startsWith('https:')
        ? { secureContext: secureContextOf({ caFile, includesHost: true }) }
        : undefined;
      const { status, body } = await requestOverHttp(`${base}${path}`, { headers, tls, signal });
      return { status, body: await text(body) };
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Error(`Nova does not answer at ${base} (${messageOf(cause)})`, { cause });
    }
  };
  /** Resolves to the body. Undefined if Nova does not show the instance. */
  const getServer = async (instance: string, tokens: Tokens, options: AbortOptions): Promise<string | undefined> => {
    const { status, body } = await get(`/servers/${instance}`, { ...tokens, ...MICROVERSION }, options);
    if (status === 200) return body;
    if (status === 404) return undefined;
    const { 'x-service-token': serviceToken, ...ofUser } = tokens;
    // Nova rejects an expired service token, also beside a user's token that is still valid.
    if (status === 401 && serviceToken !== undefined) return await getServer(instance, ofUser, options);
    const message = `Nova does not show the instance (HTTP ${status}) at ${base}`;
    throw new NovaError('NOVA_API_REFUSED', message, { details: { status } });
  };
  return {
    url: base,
    async show(instance, { headers }, options) {
      const body = await repeatIfBusy(() => getServer(instance, tokensIn(headers), options), options);
      if (body === undefined) return undefined;
      const { server } = JSON.parse(body) as ServerAnswer;
      return {
        vmState: server?.['OS-EXT-STS:vm_state'],
        taskState: server?.['OS-EXT-STS:task_state'] ?? undefined,
        image: server?.image?.id,
        flavorGiB: server?.flavor?.disk,
        project: server?.tenant_id,
        hostId: server?.hostId,
        updatedAtMs: Date.parse(server?.updated ?? '') || undefined,
      };
    },
    async check(options) {
      const response = await get('/', {}, options);
      const parsing = Promise.resolve(response.body).then(JSON.parse);
      // An answer that is not JSON gets the error below.
      const answer = (await parsing.catch(() => undefined)) as { version?: { id?: string } } | undefined;
      if (answer?.version?.id === 'v2.1') return;
      const { status } = response;
      if (BUSY_STATUSES.includes(status))
        throw new NovaError('NOVA_API_REFUSED', `Nova cannot answer now (HTTP ${status}) at ${base}`, {
          details: { status },
        });
      throw new Error(`${base} is not version 2.1 of the Nova API (HTTP ${status})`);
    },
  };
}

async function repeatIfBusy<T>(request: () => Promise<T>, { signal }: AbortOptions): Promise<T> {
  for (let tries = 1; ; tries += 1) {
    try {
      return await request();
    } catch (error) {
      if (tries === MAX_TRIES || signal?.aborted || !isNovaBusy(error)) throw error;
    }
  }
}

const NOVA_PORT = '8774';

/**
 * Looks for the Nova API on the host of Glance: at its usual port, and at the path that DevStack gives it. The daemon
 * sends tokens there, so no other host is tried.
 * @throws AggregateError with the error of each address, if neither answers as Nova within the signal's time
 */
export async function findNovaUrl({ url: glanceUrl, caFile }: Endpoint, options: AbortOptions): Promise<string> {
  const atPort = Object.assign(new URL('/v2.1', glanceUrl), { port: NOVA_PORT });
  const finding = [atPort, new URL('/compute/v2.1', glanceUrl)].map(async ({ href: url }) => {
    await createNovaApi({ url, caFile }).check(options);
    return url;
  });
  return await Promise.any(finding);
}
