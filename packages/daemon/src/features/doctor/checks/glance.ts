import { access, constants, readdir } from 'node:fs/promises';
import { json, text } from 'node:stream/consumers';
import type { SecureContext } from 'node:tls';
import type { Finding } from '@quarry/summaries';
import {
  requestOverHttp,
  errorCode,
  formatRate,
  inForeignDirectory,
  isTimeout,
  messageOf,
  secureContextOf,
  unlessAborted,
  within,
  type Abortable,
} from '@quarry/runtime';
import { ANY_ADDRESS } from '../../../common/nova-endpoint.ts';
import { parseHostAndPort } from '../../../config/value-kind.ts';
import { tokenFrom, withCaCertificates } from '../../../node/image-sources.ts';
import { findingsOf } from '../host.ts';
import type { ExaminedHost } from '../host.ts';
import { checkAccount, seesOtherProjects, type RequestGlance } from './signing.ts';

/** Shorter than the time limit of a check, so that a busy Glance gets a finding of its own. */
const ANSWER_MS = 9000;

type Tls = { readonly secureContext: SecureContext } | undefined;

interface FrontPage {
  readonly status: number;
  readonly date: string | undefined;
  /** The text of an error from the gateway. Glance and its proxies send theirs as HTML or JSON. */
  readonly gatewayError?: string;
}

export type GlanceProbe =
  | { readonly kind: 'none' }
  | { readonly kind: 'slow'; readonly url: string }
  | { readonly kind: 'silent'; readonly url: string; readonly why: string }
  /** The gateway has answered with an error of its own, which Nova gets too. */
  | { readonly kind: 'failed'; readonly status: number; readonly why: string }
  | {
      readonly kind: 'answered';
      readonly url: string;
      readonly status: number;
      readonly tookMs: number;
      /** Difference between this clock and the `Date` of the answer. Undefined: it has none. */
      readonly clockAheadMs: number | undefined;
      /** HTTP status of a list request with this node's own token. Undefined: it has no token. */
      readonly listStatus: number | undefined;
      /** Why no token could be read or fetched. */
      readonly tokenTrouble: string | undefined;
      /** See `seesOtherProjects`. Only a seeder asks. */
      readonly seesOthers?: boolean | undefined;
    };

/**
 * Requests the front page of Glance as Nova does: through the gateway, if one listens on this host. Lists one image if
 * this host has a token of its own.
 */
export async function describeGlance(host: ExaminedHost, { signal }: Abortable): Promise<GlanceProbe> {
  const url = host.config.gateway.glance || host.config.origin.url;
  if (url === '') return { kind: 'none' };
  try {
    return await within(host.clock, ANSWER_MS, signal, (options) => probeGlance(host, url, options));
  } catch (error) {
    if (signal.aborted || !isTimeout(error)) throw error;
    return { kind: 'slow', url };
  }
}

async function probeGlance(host: ExaminedHost, url: string, { signal }: Abortable): Promise<GlanceProbe> {
  const { config, clock } = host;
  try {
    const { caFile } = withCaCertificates(config).origin;
    const tls = url.startsWith('https:') ? { secureContext: secureContextOf({ caFile }) } : undefined;
    const beganMs = clock.now();
    const { status, date, gatewayError } =
      (await queryGateway(config.gateway, signal)) ??
      (await query(url.endsWith('/') ? url : `${url}/`, {}, tls, signal));
    if (gatewayError !== undefined) return { kind: 'failed', status, why: gatewayError };
    const tookMs = clock.now() - beganMs;
    const atMs = date === undefined ? Number.NaN : Date.parse(date);
    // the `Date` is rounded down to a second, so add half a second on average
    const clockAheadMs = Number.isNaN(atMs) ? undefined : clock.wallMs() - tookMs / 2 - (atMs + 500);
    return { kind: 'answered', url, status, tookMs, clockAheadMs, ...(await list(host, tls, signal)) };
  } catch (error) {
    signal.throwIfAborted();
    return { kind: 'silent', url, why: errorCode(error) ?? messageOf(error) };
  }
}

export function checkGlance(seen: GlanceProbe): readonly Finding[] {
  const { ok, warning, error } = findingsOf('glance');
  if (seen.kind === 'none') return [];
  if (seen.kind === 'slow')
    return [
      warning(
        `Glance at ${seen.url} has not answered within ${ANSWER_MS / 1000} s`,
        'Nova waits as long. All workers of Glance may be busy. If this lasts, check that the service runs and that its port is open.',
      ),
    ];
  if (seen.kind === 'failed')
    return [
      error(
        `the gateway answers Nova with HTTP ${seen.status}: ${seen.why}`,
        'Nova gets no image and can upload none until this is repaired. Quarry needs no restart for that.',
      ),
    ];
  if (seen.kind === 'silent')
    return [
      error(
        `Glance at ${seen.url} does not answer: ${seen.why}`,
        'Check the URL (origin.url, gateway.glance), that the service runs and that its port is open. With https, also check its certificate (origin.caFile).',
      ),
    ];
  const findings: Finding[] = [];
  const { status, tookMs, listStatus, tokenTrouble } = seen;
  if (status >= 500) findings.push(error(`Glance at ${seen.url} fails with HTTP ${status}`, 'Look at its log.'));
  else if (status === 404)
    findings.push(
      warning(
        `there is no Glance at ${seen.url} (HTTP 404)`,
        'Compare the URL with the output of "openstack catalog show image".',
      ),
    );
  else if (tookMs > 2000)
    findings.push(
      warning(
        `Glance needs ${(tookMs / 1000).toFixed(1)} s to answer`,
        'Each download waits for three answers. Check the load of the service, and DNS.',
      ),
    );
  else findings.push(ok(`Glance at ${seen.url} answers in ${Math.max(1, Math.round(tookMs))} ms`));
  const token = findingsOf('glance-token');
  if (tokenTrouble !== undefined)
    findings.push(
      token.error(
        tokenTrouble,
        'Check the account in origin.credentialsFile, or the token in origin.tokenFile. The user of Quarry must be able to read that file.',
      ),
    );
  if (listStatus === 401)
    findings.push(
      token.error(
        'Glance rejects the token of this host (HTTP 401)',
        'A credential with access rules needs the rule "GET /v2/**", and "service_type = image" in [keystone_authtoken] of glance-api.conf. A token in origin.tokenFile may have expired, or belong to another cloud.',
      ),
    );
  else if (listStatus !== undefined && listStatus !== 200)
    findings.push(
      token.error(
        `Glance does not let this host list images (HTTP ${listStatus})`,
        'The user of the token needs a role that can list images, such as reader.',
      ),
    );
  else if (listStatus === 200) findings.push(token.ok('Glance accepts the token of this host'));
  return [...findings, ...checkAccount(seen.seesOthers)];
}

async function list(
  { config: { origin }, role, daemon }: ExaminedHost,
  tls: Tls,
  signal: AbortSignal,
): Promise<Pick<Extract<GlanceProbe, { kind: 'answered' }>, 'listStatus' | 'tokenTrouble' | 'seesOthers'>> {
  const none = { listStatus: undefined, tokenTrouble: undefined };
  const readToken = daemon?.readToken ?? tokenFrom(origin);
  if (!readToken || origin.kind !== 'glance') return none;
  let token: string;
  try {
    token = await readToken();
  } catch (error) {
    return { ...none, tokenTrouble: messageOf(error) };
  }
  const base = origin.url.replace(/\/$/, '');
  const headers = { 'x-auth-token': token };
  const { status } = await query(`${base}/v2/images?limit=1`, headers, tls, signal);
  if (role !== 'seeder' || status !== 200) return { ...none, listStatus: status };
  const request: RequestGlance = async (path) => {
    const answer = await requestOverHttp(`${base}${path}`, { headers, tls, signal });
    const body = answer.status === 200 ? await json(answer.body) : void answer.body.destroy();
    return { status: answer.status, body };
  };
  return { ...none, listStatus: status, seesOthers: await seesOtherProjects(request) };
}

/** Undefined if no gateway listens. The check `ports` reports that for a running node. */
async function queryGateway(
  { glance, listen }: ExaminedHost['config']['gateway'],
  signal: AbortSignal,
): Promise<FrontPage | undefined> {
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
  tls: Tls,
  signal: AbortSignal,
): Promise<FrontPage> {
  const answer = await requestOverHttp(url, { headers, tls, signal });
  answer.body.destroy();
  return { status: answer.status, date: [answer.headers.date].flat()[0] };
}

/** Shorter than the time for which `quarry status` waits for all checks. */
const DIRECTORY_TIMEOUT_MS = 2000;

/** Checks an origin that is a directory. The check `glance` covers Glance. */
export async function checkOrigin({ config, clock }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning, error } = findingsOf('origin');
  const { kind, path } = config.origin;
  if (kind === 'none') return [ok('this host has no origin of its own. It downloads images that other hosts have')];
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
      const message = `the image directory ${path} does not answer, so this host sends only what it has cached`;
      return [warning(message, 'Check its file server or its disk.')];
    }
    const code = errorCode(cause) ?? String(cause);
    const advice =
      code === 'ENOENT'
        ? 'Check origin.path, and that the file system is mounted.'
        : 'Add the user of Quarry to the group that owns the directory.';
    return [error(`cannot read the image directory ${path}: ${code}`, advice)];
  }
}

/** At this rate a 1 GB image takes a quarter of an hour for the whole cluster. */
const TINY_BYTES_PER_SECOND = 1e6;
/** A new node needs this time to find a tracker. */
const YOUNG_MS = 60_000;

/** Checks the limit on reads from the store: whether one is set, makes sense, and is granted by a node. */
export async function checkBudget({ config, daemon }: ExaminedHost): Promise<readonly Finding[]> {
  const { ok, warning } = findingsOf('budget');
  const own = daemon?.limits ?? config.limits;
  const view = daemon?.originBudget;
  const rate = (view ? view.budget.bytesPerSecond : own.originBytesPerSecond) ?? Infinity;
  const reads = (view ? view.budget.reads : own.originReads) ?? Infinity;
  const hasOrigin = config.origin.kind !== 'none' || config.gateway.glance !== '';
  if (rate === Infinity && reads === Infinity && !view) {
    if (!hasOrigin) return [ok('this host reads nothing from Glance')];
    return [ok('there is no limit on reads from Glance (limits.originBytesPerSecond on the seeders)')];
  }
  const findings: Finding[] = [];
  if (rate < TINY_BYTES_PER_SECOND)
    findings.push(
      warning(
        `all hosts together may read only ${formatRate(rate)} from Glance`,
        'Check the unit of limits.originBytesPerSecond: "100MB/s" or "1Gbit/s". A number without a unit is in bytes per second.',
      ),
    );
  if (view && daemon && daemon.uptimeMs > YOUNG_MS)
    findings.push(...grantFindings(view, own.originBytesPerSecond ?? Infinity));
  return findings.length > 0 ? findings : [ok(`all hosts together may read ${formatRate(rate)} from Glance`)];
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
        'no host assigns this host a share of the limit on reads from Glance',
        'This host may only use its minimum share, the limit divided by the number of hosts. See the findings about hosts and reachability.',
      ),
    );
  const granted = view.budget.bytesPerSecond ?? Infinity;
  if (ownRate < Infinity && granted !== ownRate)
    findings.push(
      warning(
        `the limit on reads from Glance is ${formatRate(ownRate)} on this host, but ${formatRate(granted)} in the cluster`,
        'Set limits.originBytesPerSecond only on the seeders, and alike on all of them. Or run "quarry limits --cluster".',
      ),
    );
  return findings;
}
