/**
 * Session tokens for the web console. They are kept only in memory, so if another program binds the console's port
 * after the daemon stops, the tokens that it receives from open browsers are useless.
 */
import { createHash } from 'node:crypto';
import { setRecent } from '@quarry/runtime';
import type { Clock, Random } from '@quarry/runtime';
import { ControlError } from './control-error.ts';

export const SESSION_HOURS = 12;
const SESSION_MS = SESSION_HOURS * 3_600_000;
/** Beyond this limit, a new session replaces the oldest one. */
const MAX_SESSIONS = 64;
const TOKEN_BYTES = 32;
const NAME = /^[\w.@-]{1,64}$/;

export interface ConsoleUser {
  /** The name recorded in the audit log. */
  readonly name: string;
  readonly role: 'read' | 'control';
}

export interface ConsoleSessions {
  /**
   * Starts a session. `expiresAtMs` is in Unix milliseconds.
   * @throws ControlError CONTROL_BAD_REQUEST if the user name is invalid
   */
  begin(user: ConsoleUser): { readonly token: string; readonly expiresAtMs: number };
  /** Returns undefined if the token is invalid or has expired. */
  find(token: string): ConsoleUser | undefined;
  end(token: string): void;
}

export function createConsoleSessions({ clock, random }: { clock: Clock; random: Random }): ConsoleSessions {
  // Sessions are keyed by the token's hash, so that lookup timing reveals nothing about a token.
  const sessions = new Map<string, { readonly user: ConsoleUser; readonly endsAtMs: number }>();
  return {
    begin(user) {
      if (!NAME.test(user.name))
        throw new ControlError(
          'CONTROL_BAD_REQUEST',
          `a name must consist of 1 to 64 letters, digits or the characters _ . @ -, not ${JSON.stringify(user.name)}`,
        );
      const token = `quarry_${Buffer.from(random.bytes(TOKEN_BYTES)).toString('base64url')}`;
      setRecent(sessions, hashOf(token), { user, endsAtMs: clock.now() + SESSION_MS }, MAX_SESSIONS);
      return { token, expiresAtMs: Math.floor(clock.wallMs()) + SESSION_MS };
    },
    find(token) {
      const session = sessions.get(hashOf(token));
      return session && clock.now() < session.endsAtMs ? session.user : undefined;
    },
    end: (token) => void sessions.delete(hashOf(token)),
  };
}

function hashOf(token: string): string {
  return createHash('sha256').update(token).digest('hex');
}
