import type { IncomingMessage } from 'node:http';
import type { Logger } from '@quarry/runtime';
import type { AccessControl } from './answer-control.ts';
import type { AuditLog } from './audit-log.ts';
import { actionOf } from './audit-routes.ts';
import type { Caller, ControlRoute } from './control-call.ts';
import { ControlError } from './control-error.ts';
import type { TokenBook } from './token-book.ts';

/**
 * The page may not load other sites, run inline scripts, be framed or be cached. The browser sends a token only where
 * the page's own script adds it, so no other site can make the browser send a valid request.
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

/** Longer ones are none of ours, and are not hashed. */
const MAX_TOKEN_LENGTH = 256;
const MAX_WARNINGS = 1024;

interface HttpsDoorDeps {
  readonly tokens: TokenBook;
  readonly audit: Pick<AuditLog, 'refused'>;
  readonly logger: Logger;
}

/** Without a valid token whose role is sufficient, only the public page is served. */
export function createHttpsAccess({ tokens, audit, logger }: HttpsDoorDeps): AccessControl {
  const warnedOf = new Set<string>();
  const unauthorized = (address: string, message: string): ControlError => {
    // Once for each address, so that repeated attempts cannot fill the log.
    if (!warnedOf.has(address) && warnedOf.size < MAX_WARNINGS) {
      logger.warn('refused a control request without a valid token', { address });
      warnedOf.add(address);
    }
    return new ControlError('CONTROL_UNAUTHORIZED', message);
  };
  const tokenOf = (request: IncomingMessage, address: string): string => {
    const header = request.headers.authorization;
    const token = /^Bearer +(\S+)$/i.exec(header ?? '')?.[1];
    if (token !== undefined && token.length <= MAX_TOKEN_LENGTH) return token;
    if (header === undefined)
      throw new ControlError(
        'CONTROL_UNAUTHORIZED',
        'this request needs a token. Send it in the header "authorization: Bearer TOKEN"',
      );
    throw unauthorized(address, 'the authorization header has no bearer token');
  };
  return {
    isRemote: true,
    headers: securityHeaders,
    admit(request, route): Caller {
      const address = request.socket.remoteAddress ?? 'unknown';
      if (route?.role === 'public') return { via: 'https', token: '', role: 'public', address };
      const token = tokens.find(tokenOf(request, address));
      if (!token) throw unauthorized(address, 'the token is wrong, or was revoked');
      const caller: Caller = { via: 'https', token: token.name, role: token.role, address };
      if (route === undefined || mayUse(token.role, route)) return caller;
      const error = new ControlError(
        'CONTROL_ROLE_FORBIDDEN',
        `the token "${token.name}" can only read. For changes, create one with --role control`,
        {
          details: { token: token.name, role: token.role },
        },
      );
      audit.refused({ action: actionOf(route.path), who: caller, error });
      throw error;
    },
  };
}

function mayUse(role: 'view' | 'control', route: ControlRoute): boolean {
  return role === 'control' || route.role === 'view';
}
