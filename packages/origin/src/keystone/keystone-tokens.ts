/**
 * Obtains tokens from Keystone API v3 with a password or an application credential. A token is renewed before it
 * expires, and whenever Glance rejects it. This is implemented here because npm has no maintained Keystone client.
 */
import { createSingleFlight, type Clock } from '@quarry/runtime';
import { createCallScope } from '../call-scope.ts';
import { createHttpClient, readJson, type HttpClient } from '../http-client.ts';
import { originDefaults, OriginError } from '../options.ts';
import { httpStatus, statusError } from '../status-error.ts';
import type { KeystoneCredentials } from './keystone-credentials.ts';

export interface KeystoneTokens {
  /**
   * Returns a valid token. `refused` is a token that Glance has rejected. If that is still the cached token, a new one
   * is requested from Keystone. Rejects with the same errors as an origin, including ORIGIN_UNAUTHORIZED for invalid
   * credentials.
   */
  token(refused?: string): Promise<string>;
  close(): Promise<void>;
}

interface CachedToken {
  readonly text: string;
  readonly renewAtMs: number;
}

/**
 * Calls `read` for every new token, so that a password change takes effect without a restart. Credentials that Keystone
 * has rejected are not retried for a while.
 */
export function createKeystoneTokens(
  { clock, read }: { readonly clock: Clock; readonly read: () => Promise<KeystoneCredentials> },
  options: { readonly caFile?: string | undefined; readonly idleTimeoutMs?: number } = {},
): KeystoneTokens {
  const scope = createCallScope(clock, options.idleTimeoutMs ?? originDefaults.idleTimeoutMs, 'keystone');
  const clients = new Map<string, HttpClient>();
  const flight = createSingleFlight<CachedToken>();
  let cached: CachedToken | undefined;
  /**
   * The last rejected credentials, remembered because too many attempts with a wrong password could lock the account.
   */
  let refusal: { readonly identity: string; readonly untilMs: number; readonly error: OriginError } | undefined;

  const clientAt = (url: string): HttpClient => {
    const client = clients.get(url) ?? createHttpClient(url, { caFile: options.caFile });
    clients.set(url, client);
    return client;
  };
  const request = (): Promise<CachedToken> =>
    scope.run(undefined, async (call) => {
      const { authUrl, identity, scope: project, who } = await call.wait(read(), 'reading credentials');
      const what = `a Keystone token for ${who}`;
      const requestedAtMs = clock.now();
      const asIdentity = JSON.stringify(identity);
      if (refusal?.identity === asIdentity && requestedAtMs < refusal.untilMs) throw refusal.error;
      const response = await clientAt(authUrl).request(
        {
          method: 'POST',
          path: '/auth/tokens',
          what,
          headers: { 'content-type': 'application/json', accept: 'application/json' },
          body: JSON.stringify({ auth: { identity, ...(project && { scope: project }) } }),
        },
        call,
      );
      if (response.status !== httpStatus.created) {
        await response.discard(); // never expose the body, which could contain the password
        if (response.status !== httpStatus.unauthorized) throw statusError(response, what, { authUrl });
        const message = `${what}: Keystone rejected the credentials (HTTP 401)`;
        const error = new OriginError('ORIGIN_UNAUTHORIZED', message, { details: { authUrl } });
        refusal = { identity: asIdentity, untilMs: requestedAtMs + originDefaults.refusedMs, error };
        throw error;
      }
      const text = response.header('x-subject-token');
      if (text === undefined || text === '') {
        await response.discard();
        throw new OriginError(
          'ORIGIN_BAD_RESPONSE',
          `${what}: the response contains no token. Check that OS_AUTH_URL points to Keystone`,
        );
      }
      const lifetimeMs = lifetimeOf(await readJson(response, what, 'Keystone'));
      const marginMs = Math.min(lifetimeMs / 2, Math.max(originDefaults.renewBeforeMs, lifetimeMs / 10));
      return { text, renewAtMs: requestedAtMs + lifetimeMs - marginMs };
    });

  return {
    async token(refused) {
      const isGood = cached !== undefined && cached.text !== refused && clock.now() < cached.renewAtMs;
      if (cached && isGood) return cached.text;
      const fresh = await flight.run('token', request);
      cached = fresh;
      return fresh.text;
    },
    async close() {
      scope.close();
      for (const client of clients.values()) await client.close();
    },
  };
}

/**
 * Returns a token's lifetime in milliseconds. Both timestamps come from Keystone, because this host's clock could be
 * skewed.
 */
function lifetimeOf(json: unknown): number {
  const { token } = (json ?? {}) as {
    readonly token?: { readonly issued_at?: unknown; readonly expires_at?: unknown };
  };
  const ms = (value: unknown): number => (typeof value === 'string' ? Date.parse(value) : Number.NaN);
  const lifetimeMs = ms(token?.expires_at) - ms(token?.issued_at);
  if (lifetimeMs > 0) return lifetimeMs;
  throw new OriginError('ORIGIN_BAD_RESPONSE', 'Keystone sent a token without an expiry time');
}
