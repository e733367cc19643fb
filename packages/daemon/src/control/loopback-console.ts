/**
 * Serves the web console over plain HTTP on 127.0.0.1, from the first `quarry console` command until the daemon stops.
 * Other users on this host can reach the port, so every call requires a token. Only the static files, which contain no
 * data, are served without one.
 */
import type { IncomingHttpHeaders, IncomingMessage, ServerOptions } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createClientConnections, createSemaphore } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger, Random } from '@quarry/runtime';
import { handleControlRequest, createRouteTable } from './handle-control-request.ts';
import type { AccessControl } from './handle-control-request.ts';
import { actionOf } from './audit-log.ts';
import type { AuditLog } from './audit-log.ts';
import { createConsoleSessions } from './console-sessions.ts';
import type { ConsoleSessions, ConsoleUser } from './console-sessions.ts';
import type { Caller, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import { closeServer, http, listenOn, refuseCrossSiteRequest } from './sockets.ts';

/** A fixed default port lets operators reuse their SSH tunnel. */
const DEFAULT_PORT = 9748;
const ANY_PORT = 0;

/** Timeouts that bound how long a slow or idle client can hold a connection. */
const SERVER_LIMITS: ServerOptions = {
  headersTimeout: 10_000,
  requestTimeout: 30_000,
  keepAliveTimeout: 10_000,
  maxHeaderSize: 16 * 1024,
};
const CONNECTIONS = { maxConnections: 512, fileShare: 1 / 8, requestMs: 1000 };

/**
 * Prevents the page from loading content from other sites, running inline scripts, being framed or being cached. The
 * token is sent only when the page's own script adds it, so another site cannot forge a valid request (CSRF).
 */
export const securityHeaders: Readonly<Record<string, string>> = Object.freeze({
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'x-content-type-options': 'nosniff',
  'x-frame-options': 'DENY',
  'referrer-policy': 'no-referrer',
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'cache-control': 'no-store',
});

interface ConsoleDeps {
  /** The console serves all of these except the `isLocalOnly` routes. */
  readonly routes: readonly ControlRoute[];
  readonly audit: Pick<AuditLog, 'refused'>;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface LoopbackConsole {
  /** Starts a session, and opens the port if this is the first one. Rejects with a ControlError. */
  open(user: ConsoleUser): Promise<{ port: number; token: string; expiresAtMs: number }>;
}

export function createLoopbackConsole(deps: ConsoleDeps, lifecycle: Lifecycle): LoopbackConsole {
  const sessions = createConsoleSessions(deps);
  const signOut: ControlRoute = {
    method: 'POST',
    path: '/v1/console/sign-out',
    role: 'read',
    handle: ({ headers }) => ({ kind: 'work', run: async () => sessions.end(tokenOf(headers)) }),
  };
  const routes = createRouteTable([signOut, ...deps.routes.filter(({ isLocalOnly }) => isLocalOnly !== true)]);
  const opening = createSemaphore(1);
  let port: number | undefined;

  const listen = async (wanted: number): Promise<number> => {
    const server = http.createServer(SERVER_LIMITS);
    const clients = createClientConnections(deps.clock, CONNECTIONS);
    clients.guard(server);
    server.on('request', (request, response) => {
      const admit: AccessControl['admit'] = (_, route) => {
        refuseCrossSiteRequest(request, { mayLink: route?.role === 'public' });
        if (route?.role === 'public') return { via: 'console', name: '', role: 'public' };
        const caller = { via: 'console', ...userOf(request, sessions) } as const;
        if (route?.role === 'control' && caller.role !== 'control') throw refusal(caller, route, deps.audit);
        clients.accept(response, caller.name);
        return caller;
      };
      const answering = { routes, access: { admit, headers: securityHeaders }, closing: lifecycle.signal };
      clients.answer(response, () => void handleControlRequest(answering, request, response));
    });
    await listenOn(server, wanted, '127.0.0.1');
    lifecycle.onClose('the console', () => closeServer(server, clients));
    return (server.address() as AddressInfo).port;
  };
  const listenOnFreePort = (error: unknown): Promise<number> => {
    deps.logger.info("the console's default port is in use; using a different port", { error });
    return listen(ANY_PORT);
  };

  return {
    open: (user) =>
      opening.run(async () => {
        const session = sessions.begin(user);
        port ??= await listen(DEFAULT_PORT).catch(listenOnFreePort);
        return { port, ...session };
      }),
  };
}

/** @throws ControlError CONTROL_UNAUTHORIZED */
function tokenOf({ authorization = '' }: IncomingHttpHeaders): string {
  const token = /^Bearer +(\S+)$/i.exec(authorization)?.[1];
  if (token === undefined) throw new ControlError('CONTROL_UNAUTHORIZED', 'the console requires a token');
  return token;
}

/** @throws ControlError CONTROL_UNAUTHORIZED */
function userOf({ headers }: IncomingMessage, sessions: ConsoleSessions): ConsoleUser {
  const user = sessions.find(tokenOf(headers));
  if (!user) throw new ControlError('CONTROL_UNAUTHORIZED', 'the token is invalid or has expired');
  return user;
}

/** Records in the audit log that a read-only caller attempted a change, and returns the error to throw. */
function refusal(who: Caller, route: ControlRoute, audit: ConsoleDeps['audit']): ControlError {
  const error = new ControlError(
    'CONTROL_ROLE_FORBIDDEN',
    'this token is read-only. To make changes, run "quarry console --role control"',
  );
  audit.refused({ action: actionOf(route.path), who, error });
  return error;
}
