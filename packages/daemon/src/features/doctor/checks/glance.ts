import { access, constants, readdir } from 'node:fs/promises';
import { json, text } from 'node:stream/consumers';
import type { Finding } from '@quarry/summaries';
import {
  requestOverHttp,
  errorCode,
  formatRate,
  inForeignDirectory,
  isTimeout,
  messageOf,
  unlessAborted,
  within,
  type Abortable,
} from '@quarry/runtime';
import { ANY_ADDRESS } from '../../../common/nova-endpoint.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { tokenFrom, withCaCertificates } from '../../../node/image-sources.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';
import { checkAccount, probeAccount, type AccountProbe, type RequestGlance } from './account.ts';

/** Shorter than the overall check timeout, so that a busy Glance is reported with a specific finding. */
const RESPONSE_TIMEOUT_MS = 9000;

interface RootResponse {
  readonly status: number;
  readonly date: string | undefined;
  /**
   * The response body, if the gateway itself generated the error. Gateway errors are recognized by being plain text,
   * whereas Glance and its proxies send HTML or JSON.
   */
  readonly gatewayError?: string;
}

export type GlanceProbe =
  | { readonly kind: 'none' }
  | { readonly kind: 'slow'; readonly url: string }
  | { readonly kind: 'silent'; readonly url: string; readonly why: string }
  /** The gateway responded with an error of its own, which Nova receives as well. */
  | { readonly kind: 'failed'; readonly status: number; readonly why: string }
  | {
      readonly kind: 'answered';
      readonly url: string;
      readonly status: number;
      readonly tookMs: number;
      /** How far the local clock is ahead of the response's `Date` header. Undefined if the header is missing. */
      readonly clockAheadMs: number | undefined;
      /** HTTP status of an image list request made with this host's own token. Undefined if the host has no token. */
      readonly listStatus: number | undefined;
      /** The reason that the token could not be read or obtained. */
      readonly tokenError: string | undefined;
      /** Checked only on a seeder. */
      readonly account?: AccountProbe;
    };

interface ProbeOptions extends Abortable {
  /** See `probeAccount`. */
  readonly probesWrites?: boolean;
}

/**
 * Requests Glance's root URL the way Nova does, which is through the gateway if one is listening on this host. If the
 * host has its own token, also lists one image.
 */
export async function describeGlance(
  host: ExaminedHost,
  { signal, probesWrites = false }: ProbeOptions,
): Promise<GlanceProbe> {
  const url = host.config.gateway.glance || host.config.origin.url;
  if (url === '') return { kind: 'none' };
  try {
    return await within(host.clock, RESPONSE_TIMEOUT_MS, signal, (options) =>
      probeGlance(host, url, probesWrites, options),
    );
  } catch (error) {
    if (signal.aborted || !isTimeout(error)) throw error;
    return { kind: 'slow', url };
  }
}

async function probeGlance(
  host: ExaminedHost,
  url: string,
  probesWrites: boolean,
  { signal }: Abortable,
): Promise<GlanceProbe> {
  const { config, clock } = host;
  try {
    const { caFile } = withCaCertificates(config).origin;
    const beganMs = clock.now();
    const { status, date, gatewayError } =
      (await queryGateway(config.gateway, signal)) ??
      (await query(url.endsWith('/') ? url : `${url}/`, {}, caFile, signal));
    if (gatewayError !== undefined) return { kind: 'failed', status, why: gatewayError };
    const tookMs = clock.now() - beganMs;
    const atMs = date === undefined ? Number.NaN : Date.parse(date);
    // The `Date` header is truncated to whole seconds, so add the average error of half a second.
    const clockAheadMs = Number.isNaN(atMs) ? undefined : clock.wallMs() - tookMs / 2 - (atMs + 500);
    return { kind: 'answered', url, status, tookMs, clockAheadMs, ...(await list(host, caFile, probesWrites, signal)) };
  } catch (error) {
    signal.throwIfAborted();
    return { kind: 'silent', url, why: errorCode(error) ?? messageOf(error) };
  }
}

export function checkGlance(seen: GlanceProbe): readonly Finding[] {
  const { ok, warning, error } = findingsOf('glance');
  const slow = (message: string, advice: string): Finding => ({ ...warning(message, advice), cause: 'glance-slow' });
  if (seen.kind === 'none') return [];
  if (seen.kind === 'slow')
    return [
      slow(
        `Glance at ${seen.url} did not respond within ${RESPONSE_TIMEOUT_MS / 1000} s`,
        'Nova sees the same delay. All Glance workers may be busy. If this persists, check that the service is running and that its port is open.',
      ),
    ];
  if (seen.kind === 'failed')
    return [
      error(
        `the gateway returns HTTP ${seen.status} to Nova: ${seen.why}`,
        'Nova cannot download or upload images until this is fixed. Quarry does not need to be restarted afterwards.',
      ),
    ];
  if (seen.kind === 'silent')
    return [
      error(
        `Glance at ${seen.url} is unreachable: ${seen.why}`,
        'Check the URL (origin.url, gateway.glance), and that the service is running and its port is open. For HTTPS, also check the certificate (origin.caFile).',
      ),
    ];
  const findings: Finding[] = [];
  const { status, tookMs, listStatus, tokenError } = seen;
  if (status >= 500) findings.push(error(`Glance at ${seen.url} returns HTTP ${status}`, 'Check the Glance log.'));
  else if (status === 404)
    findings.push(
      warning(
        `no Glance API found at ${seen.url} (HTTP 404)`,
        'Compare the URL with the output of "openstack catalog show image".',
      ),
    );
  else if (tookMs > 2000)
    findings.push(
      slow(
        `Glance takes ${(tookMs / 1000).toFixed(1)} s to respond`,
        'Every download waits for several Glance responses. Check the load on Glance, and check DNS.',
      ),
    );
  else findings.push(ok(`Glance at ${seen.url} responds in ${Math.max(1, Math.round(tookMs))} ms`));
  const token = findingsOf('glance-token');
  if (tokenError !== undefined)
    findings.push(
      token.error(
        tokenError,
        'Check the account in origin.credentialsFile, or the token in origin.tokenFile. The file must be readable by the Quarry user.',
      ),
    );
  if (listStatus === 401)
    findings.push(
      token.error(
        "Glance rejects this host's token (HTTP 401)",
        'An application credential with access rules requires the rule "GET /v2/**", and "service_type = image" in the [keystone_authtoken] section of glance-api.conf. A token in origin.tokenFile may have expired or may belong to another cloud.',
      ),
    );
  else if (listStatus === 429)
    findings.push(
      token.warning(
        "Glance is rate-limiting this host's account (HTTP 429)",
        "Quarry resumes its requests when Glance allows it. If this happens often, raise the limit for the account's project.",
      ),
    );
  else if (listStatus !== undefined && listStatus !== 200)
    findings.push(
      token.error(
        `Glance does not allow this host to list images (HTTP ${listStatus})`,
        "The token's user needs a role that can list images, such as reader.",
      ),
    );
  else if (listStatus === 200) findings.push(token.ok("Glance accepts this host's token"));
  return [...findings, ...(seen.account ? checkAccount(seen.account) : [])];
}

async function list(
  { config: { origin }, role, daemon }: ExaminedHost,
  caFile: string,
  probesWrites: boolean,
  signal: AbortSignal,
): Promise<Pick<Extract<GlanceProbe, { kind: 'answered' }>, 'listStatus' | 'tokenError' | 'account'>> {
  const none = { listStatus: undefined, tokenError: undefined };
  const readToken = daemon?.readToken ?? tokenFrom(origin);
  if (!readToken || origin.kind !== 'glance') return none;
  if (daemon?.isGlanceThrottled?.()) return { ...none, listStatus: 429 };
  let token: string;
  try {
    token = await readToken();
  } catch (error) {
    return { ...none, tokenError: messageOf(error) };
  }
  const base = origin.url.replace(/\/$/, '');
  const { status } = await query(`${base}/v2/images?limit=1`, { 'x-auth-token': token }, caFile, signal);
  if (role !== 'seeder' || status !== 200) return { ...none, listStatus: status };
  const request: RequestGlance = async (path, options) => {
    const answer = await requestOverHttp(`${base}${path}`, { ...options, caFile, signal });
    const body = answer.status === 200 ? await json(answer.body) : void answer.body.destroy();
    return { status: answer.status, body };
  };
  return { ...none, listStatus: status, account: await probeAccount(request, token, probesWrites) };
}

/** Returns undefined if no gateway is listening. For a running node, the `ports` check reports that problem. */
async function queryGateway(
  { glance, listen }: ExaminedHost['config']['gateway'],
  signal: AbortSignal,
): Promise<RootResponse | undefined> {
  const address = parseHostAndPort(listen);
  if (glance === '' || !address?.port) return undefined;
  const host = ANY_ADDRESS.has(address.host) ? 'localhost' : address.host;
  const url = `http://${host.includes(':') ? `[${host}]` : host}:${address.port}/`;
  try {
    const { status, headers, body } = await requestOverHttp(url, { signal });
    const page = { status, date: [headers.date].flat()[0] };
    const isText = String(headers['content-type']).startsWith('text/plain');
    if (status >= 500 && isText) return { ...page, gatewayError: (await text(body)).trim() };
    body.destroy();
    return page;
  } catch (error) {
    if (errorCode(error) === 'ECONNREFUSED') return undefined;
    throw error;
  }
}

async function query(
  url: string,
  headers: Readonly<Record<string, string>>,
  caFile: string,
  signal: AbortSignal,
): Promise<RootResponse> {
  const answer = await requestOverHttp(url, { headers, caFile, signal });
  answer.body.destroy();
  return { status: answer.status, date: [answer.headers.date].flat()[0] };
}

/** Shorter than the time that `quarry status` waits for all health checks. */
const DIRECTORY_TIMEOUT_MS = 2000;

/** Checks a directory origin. A Glance origin is covered by the `glance` check. */
export async function checkOrigin({ config, clock }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('origin');
  const { kind, path } = config.origin;
  if (kind === 'none') return [ok('this host has no origin configured, so it downloads images from other hosts')];
  if (kind !== 'directory') return [];
  const readNames = async (): Promise<readonly string[]> => {
    const names = await readdir(path);
    const [first] = names;
    if (first !== undefined) await access(`${path}/${first}`, constants.R_OK);
    return names;
  };
  try {
    const names = await within(clock, DIRECTORY_TIMEOUT_MS, undefined, (abortOptions) =>
      unlessAborted(inForeignDirectory(path, readNames, abortOptions), abortOptions),
    );
    return [ok(`the image directory ${path} is readable (${names.length} entries)`)];
  } catch (cause) {
    if (isTimeout(cause)) {
      const message = `the image directory ${path} is not responding, so this host serves only cached data`;
      return [warning(message, 'Check the file server or disk that holds the directory.')];
    }
    const code = errorCode(cause) ?? String(cause);
    const advice =
      code === 'ENOENT'
        ? 'Check origin.path, and that the file system is mounted.'
        : 'Add the Quarry user to the group that owns the directory.';
    return [error(`cannot read the image directory ${path}: ${code}`, advice)];
  }
}

/**
 * A lower limit is probably a mistake, because at this rate the cluster needs about 15 minutes to read one 1 GB image.
 */
const TINY_BYTES_PER_SECOND = 1e6;
/** Time allowed for a newly started node to find a tracker. */
const STARTUP_GRACE_MS = 60_000;

/**
 * Checks the limit on reads from the Glance store: whether one is set, whether it is plausible, and whether a tracker
 * is allocating shares of it.
 */
export async function checkBudget({ config, daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('budget');
  const own = daemon?.limits ?? config.limits;
  const view = daemon?.originBudget;
  const rate = (view ? view.budget.bytesPerSecond : own.originBytesPerSecond) ?? Infinity;
  const reads = (view ? view.budget.reads : own.originReads) ?? Infinity;
  const hasOrigin = config.origin.kind !== 'none' || config.gateway.glance !== '';
  if (rate === Infinity && reads === Infinity && !view) {
    if (!hasOrigin) return [ok('this host does not read from Glance')];
    return [ok('reads from Glance are not limited (limits.originBytesPerSecond on the seeders)')];
  }
  const findings: Finding[] = [];
  if (rate < TINY_BYTES_PER_SECOND)
    findings.push(
      warning(
        `the cluster-wide limit on reads from Glance is only ${formatRate(rate)}`,
        'Check the unit of limits.originBytesPerSecond, for example "100MB/s" or "1Gbit/s".',
      ),
    );
  if (view && daemon && daemon.uptimeMs > STARTUP_GRACE_MS)
    findings.push(...grantFindings(view, own.originBytesPerSecond ?? Infinity));
  return findings.length > 0 ? findings : [ok(`the cluster-wide limit on reads from Glance is ${formatRate(rate)}`)];
}

function grantFindings(
  view: NonNullable<NonNullable<ExaminedHost['daemon']>['originBudget']>,
  ownRate: number,
): readonly Finding[] {
  const { warning } = findingsOf('budget');
  const findings: Finding[] = [];
  if (view.grantor === undefined)
    findings.push(
      warning(
        'no host is granting this host a share of the limit on reads from Glance',
        'This host is restricted to its minimum share, which is the limit divided by the number of hosts. See the findings about hosts and reachability.',
      ),
    );
  const granted = view.budget.bytesPerSecond ?? Infinity;
  if (ownRate < Infinity && granted !== ownRate)
    findings.push(
      warning(
        `the limit on reads from Glance is ${formatRate(ownRate)} on this host, but ${formatRate(granted)} in the cluster`,
        'Set limits.originBytesPerSecond only on the seeders, with the same value on each, or run "quarry limits --cluster".',
      ),
    );
  return findings;
}
