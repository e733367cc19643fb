import { text } from 'node:stream/consumers';
import { isCodedError, messageOf, requestOverHttp, resolveInAdvance } from '@quarry/runtime';
import type { AbortOptions } from '@quarry/runtime';
import { BUSY_STATUSES, isNovaBusy, NovaError } from './nova-error.ts';

/** What the Nova API reports about an instance. Unlike image properties, users cannot write any of these fields. */
export interface NovaInstance {
  readonly vmState: string | undefined;
  readonly taskState: string | undefined;
  /** The image that the instance boots from. During an unshelve, this is the snapshot. */
  readonly image: string | undefined;
  /** Size of the flavor's root disk in GiB. 0 means that the disk is as large as the image. */
  readonly flavorGiB: number | undefined;
  readonly project: string | undefined;
  /** Hex SHA-224 of the project ID and the host name. Empty if the instance is not assigned to a host. */
  readonly hostId: string | undefined;
  /** When Nova last updated the instance, in Unix milliseconds. */
  readonly updatedAtMs?: number | undefined;
}

/** https://docs.openstack.org/api-ref/compute/#show-server-details */
interface ServerResponseBody {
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

/** https://docs.openstack.org/api-ref/compute/#api-versions */
interface VersionsResponseBody {
  readonly version?: { readonly id?: string };
  readonly versions?: readonly { readonly id?: string; readonly min_version?: string }[];
}

/** Request headers, of which only the token headers are used. */
export type Tokens = Readonly<Record<string, string>>;

const TOKENS = ['x-auth-token', 'x-service-token'];

export function tokensIn(headers: Tokens): Tokens {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => TOKENS.includes(name)));
}

/** The first microversion that includes the flavor's sizes in the server details (Pike). */
const MICROVERSION = { 'openstack-api-version': 'compute 2.47' };

/**
 * Timeout for a response from the Nova API, which is slow during a mass unshelve. The API's proxy usually gives up
 * after a minute. Only Quarry needs the response, so the Nova action must continue even if none arrives.
 */
export const NOVA_TIMEOUT_MS = 60_000;
/** Maximum number of attempts for a request while the Nova API is overloaded (see `isNovaBusy`). */
const MAX_TRIES = 3;
const UNAUTHORIZED = 401;
const TOO_MANY_REQUESTS = 429;

export interface NovaApi {
  readonly url: string;
  /**
   * Queries an instance with the tokens of a download request. Resolves to undefined if the instance is not visible to
   * this caller.
   */
  show(
    instance: string,
    caller: { readonly headers: Tokens },
    options: AbortOptions,
  ): Promise<NovaInstance | undefined>;
  /** Rejects unless the URL serves version 2.1 of the Nova API. Reads a version document, which requires no token. */
  check(options: AbortOptions): Promise<void>;
}

interface Endpoint {
  readonly url: string;
  /** A file or directory of PEM CA certificates. If empty, the host's trust store is used. */
  readonly caFile?: string | undefined;
}

/** Creates a client for the Nova API. `url` must end with the API version, as in "http://controller:8774/v2.1". */
export function createNovaApi({ url, caFile }: Endpoint): NovaApi {
  const base = url.replace(/\/+$/, '');
  if (URL.canParse(base)) resolveInAdvance({ url: new URL(base) });
  const get = async (target: string, headers: Readonly<Record<string, string>>, { signal }: AbortOptions) => {
    try {
      const { status, body } = await requestOverHttp(target, { headers, caFile, signal });
      return { status, body: await text(body) };
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Error(`no response from Nova at ${base} (${messageOf(cause)})`, { cause });
    }
  };
  /** Resolves to the response body, or to undefined if Nova responds with 404. */
  const getServer = async (instance: string, tokens: Tokens, options: AbortOptions): Promise<string | undefined> => {
    const { status, body } = await get(`${base}/servers/${instance}`, { ...tokens, ...MICROVERSION }, options);
    if (status === 200) return body;
    if (status === 404) return undefined;
    const { 'x-service-token': serviceToken, ...ofUser } = tokens;
    // Nova rejects an expired service token even if the user's token is still valid, so retry with the user's token
    // only.
    if (status === UNAUTHORIZED && serviceToken !== undefined) return await getServer(instance, ofUser, options);
    const message = `Nova did not return the instance (HTTP ${status}) at ${base}`;
    throw new NovaError('NOVA_API_REFUSED', message, { details: { status } });
  };
  const getVersions = async (target: string, options: AbortOptions) => {
    const { status, body } = await get(target, {}, options);
    const parsing = Promise.resolve(body).then(JSON.parse);
    // `check` reports a response that is not JSON.
    const document = (await parsing.catch(() => undefined)) as VersionsResponseBody | undefined;
    return { status, document };
  };
  return {
    url: base,
    async show(instance, { headers }, options) {
      const body = await retryIfBusy(() => getServer(instance, tokensIn(headers), options), options);
      if (body === undefined) return undefined;
      const { server } = JSON.parse(body) as ServerResponseBody;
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
      const { status: ownStatus, document } = await getVersions(`${base}/`, options);
      if (document?.version?.id === 'v2.1') return;
      // The api-paste.ini of openstack-helm and the charms requires a token for everything except the list of versions.
      const isProtected = ownStatus === UNAUTHORIZED && base.endsWith('/v2.1');
      const root = isProtected ? await getVersions(base.replace(/v2[.]1$/, ''), options) : undefined;
      const versions = [root?.document?.versions ?? []].flat();
      // Glance also lists a version 2.1, but without microversions.
      if (versions.some((version) => version?.id === 'v2.1' && version.min_version)) return;
      const status = root && BUSY_STATUSES.includes(root.status) ? root.status : ownStatus;
      if (BUSY_STATUSES.includes(status))
        throw new NovaError('NOVA_API_REFUSED', `Nova is temporarily unavailable (HTTP ${status}) at ${base}`, {
          details: { status },
        });
      throw new Error(`${base} is not version 2.1 of the Nova API (HTTP ${status})`);
    },
  };
}

async function retryIfBusy<T>(request: () => Promise<T>, { signal }: AbortOptions): Promise<T> {
  for (let tries = 1; ; tries += 1) {
    try {
      return await request();
    } catch (error) {
      // Only Quarry needs the response, so it does not wait for a rate limit.
      if (isCodedError(error) && error.details.status === TOO_MANY_REQUESTS) throw error;
      if (tries === MAX_TRIES || signal?.aborted || !isNovaBusy(error)) throw error;
    }
  }
}

const NOVA_PORT = '8774';

/**
 * Looks for the Nova API on the Glance host, at Nova's default port and at the path that DevStack uses. No other host
 * is tried, because the daemon will send tokens to the resulting URL.
 * @throws AggregateError with the error from each address, if neither responds as Nova before the signal aborts
 */
export async function findNovaUrl({ url: glanceUrl, caFile }: Endpoint, options: AbortOptions): Promise<string> {
  const atPort = Object.assign(new URL('/v2.1', glanceUrl), { port: NOVA_PORT });
  const finding = [atPort, new URL('/compute/v2.1', glanceUrl)].map(async ({ href: url }) => {
    await createNovaApi({ url, caFile }).check(options);
    return url;
  });
  return await Promise.any(finding);
}
