import { createHash } from 'node:crypto';
import type { Throttle } from './glance/throttle.ts';
import type { GlanceDeps } from './glance/upstream.ts';
import { findHeader, type RawHeaders } from './headers.ts';

/** Matches the `WWW-Authenticate` header in which Glance reports its Keystone URL to unauthenticated clients. */
const KEYSTONE_URI = /^Keystone uri=["']([^"']+)["']/i;
const TOKENS = ['x-auth-token', 'x-service-token'];

interface ExpiryOptions {
  readonly signal: AbortSignal;
  readonly assumedLifetimeMs?: number;
}

/**
 * Resolves shortly before the last usable token of a request expires (see `usableLifetimeOf`). Glance validates a token
 * only at the start of a request, so this is the last chance to start any Glance request that will be needed later.
 * Never resolves if Glance does not check tokens. If the expiry time is unknown, the tokens are assumed to be valid for
 * `assumedLifetimeMs` (by default, indefinitely). Rejects with the signal's abort reason.
 */
export async function tokenExpires(deps: GlanceDeps, rawHeaders: RawHeaders, options: ExpiryOptions): Promise<void> {
  const { clock, tuning } = deps;
  await clock.sleep(tuning.reserveAfterMs, options); // most downloads finish within this delay
  const deadlineMs = await findTokenDeadline(deps, rawHeaders, options);
  if (deadlineMs === Infinity) return new Promise(() => {});
  await clock.sleep(Math.max(0, deadlineMs - clock.now()), options);
}

/** Returns the `Clock.now` time at which `tokenExpires` resolves, or Infinity. Rejects with the signal's reason. */
export async function findTokenDeadline(
  deps: GlanceDeps,
  rawHeaders: RawHeaders,
  options: ExpiryOptions,
): Promise<number> {
  const { clock, tuning } = deps;
  const endMs = (await knownEnd(deps, rawHeaders, options)) ?? clock.now() + (options.assumedLifetimeMs ?? Infinity);
  return endMs - tuning.reserveBeforeMs;
}

/**
 * Caches token expiry times, keyed by a hash of the tokens. Many downloads on a host use the same token, and Keystone
 * is under heavy load during an unshelve storm. Each gateway has its own cache, identified by its throttle, because
 * a download can wrap `upstream`.
 */
const ends = new WeakMap<Throttle, Map<string, Promise<number | undefined>>>();
const MAX_KNOWN = 1024;

async function knownEnd(
  deps: GlanceDeps,
  rawHeaders: RawHeaders,
  { signal }: { readonly signal: AbortSignal },
): Promise<number | undefined> {
  const { throttle, clock } = deps;
  const known = ends.get(throttle) ?? new Map<string, Promise<number | undefined>>();
  ends.set(throttle, known);
  const tokens = TOKENS.flatMap((name) => findHeader(rawHeaders, name) ?? []);
  if (tokens.length === 0) return Infinity;
  const key = createHash('sha256').update(tokens.join('\n')).digest('base64');
  const end =
    known.get(key) ??
    findTokenLifetime(deps, tokens).then((lifetimeMs) => {
      if (lifetimeMs === undefined) known.delete(key);
      return lifetimeMs === undefined ? undefined : clock.now() + lifetimeMs;
    });
  known.set(key, end);
  for (const oldest of known.keys()) {
    if (known.size <= MAX_KNOWN) break;
    known.delete(oldest);
  }
  const endMs = await end;
  signal.throwIfAborted();
  return endMs;
}

interface ValidToken {
  readonly lifetimeMs: number;
  /** Whether the token has the role that keystonemiddleware requires of a service token by default. */
  readonly hasServiceRole: boolean;
}

/**
 * Returns how long Glance will accept requests on behalf of the user. The user token is enough on its own, and Glance
 * also accepts an expired user token together with a valid service token that has the service role.
 */
function usableLifetimeOf(user: ValidToken | undefined, service: ValidToken | undefined): number | undefined {
  if (!user) return service?.lifetimeMs; // Glance has accepted this combination, whatever the role is called
  return Math.max(user.lifetimeMs, service?.hasServiceRole ? service.lifetimeMs : 0);
}

/**
 * Returns the remaining lifetime of a request's tokens in milliseconds, which Keystone reports to a token's owner.
 * Returns Infinity if Glance does not check tokens, and undefined if the lifetime cannot be determined.
 */
async function findTokenLifetime(deps: GlanceDeps, tokens: readonly string[]): Promise<number | undefined> {
  const { signal } = new AbortController(); // shared by downloads, so only closing the upstream aborts it
  const { upstream, clock } = deps;
  try {
    const list = await upstream.get({ path: '/v2/images?limit=1', rawHeaders: [], signal });
    await upstream.readResponse(list);
    if (list.status === 200) return Infinity;
    const uri = KEYSTONE_URI.exec(list.header('www-authenticate') ?? '')?.[1];
    if (uri === undefined) return undefined;
    const keystone = upstream.at(uri.replace(/(\/v\d+(\.\d+)?)?\/*$/, ''));
    try {
      const found: (ValidToken | undefined)[] = [];
      for (const token of tokens) {
        const tokenHeaders = ['X-Auth-Token', token, 'X-Subject-Token', token, 'Accept', 'application/json'];
        const path = '/v3/auth/tokens?nocatalog';
        const answer = await keystone.get({ path, rawHeaders: tokenHeaders, signal });
        const body = await upstream.readResponse(answer);
        const { token: issued } = JSON.parse(body.toString()) as {
          readonly token?: { readonly expires_at?: string; readonly roles?: readonly { readonly name?: string }[] };
        };
        // Prefer Keystone's clock, but fall back to the local one, because not every web server sends a `Date` header.
        const nowMs = Date.parse(answer.header('date') ?? '') || clock.wallMs();
        const lifetimeMs = Date.parse(issued?.expires_at ?? '') - nowMs;
        const hasServiceRole = issued?.roles?.some(({ name }) => name === 'service') === true;
        // Keystone returns no details for an expired token.
        found.push(Number.isNaN(lifetimeMs) ? undefined : { lifetimeMs, hasServiceRole });
      }
      return usableLifetimeOf(found[0], found[1]);
    } finally {
      keystone.close();
    }
  } catch {
    return undefined; // Keystone is unreachable, so the token lifetime is unknown
  }
}
