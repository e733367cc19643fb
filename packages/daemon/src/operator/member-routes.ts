import type { PeerId } from '@quarry/content';
import { codesOf, errorCode, isCodedError, isTimeout, messageOf, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import { anyTable } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { createRouteTable, failureOf, parseBody } from '../control/handle-control-request.ts';
import { actionOf, audited } from '../control/audit-log.ts';
import type { AuditLog } from '../control/audit-log.ts';
import type { ControlFailure } from '../control/control-api.ts';
import { textOf } from '../control/control-call.ts';
import type { Body, Caller, ControlRoute } from '../control/control-call.ts';
import { ControlError } from '../control/control-error.ts';

/** How long to wait for a change on another host. The change may still be applied after the timeout. */
const RESPONSE_TIMEOUT_MS = 30_000;
const MAX_FOR_LENGTH = 200;

/**
 * Wraps a route so that a request with a `node` argument is forwarded to that host. `findPeer` resolves the argument to
 * a peer ID.
 */
export function forwarding(
  route: ControlRoute,
  deps: {
    readonly self: PeerId;
    readonly findPeer: (host: string) => PeerId;
    readonly swarm: Pick<QuarrySwarm, 'callMember' | 'absentMembers'>;
    readonly hostNames: () => ReadonlyMap<string, string>;
    readonly clock: Clock;
  },
): ControlRoute {
  if (route.isForMembers !== true) return route;
  return {
    ...route,
    async handle(request) {
      const { node: host, ...body } = request.body;
      const node = host === undefined ? deps.self : deps.findPeer(textOf(request.body, 'node'));
      if (node === deps.self) return await route.handle({ ...request, body });
      const name = deps.hostNames().get(node) || node;
      const call = { path: route.path, body, caller: request.caller, name };
      const run = ({ signal }: Abortable): Promise<unknown> =>
        callMember(node, call, deps, { signal }).catch((cause: unknown) => {
          const isOffline = deps.swarm.absentMembers().some(({ peer }) => peer === node);
          if (!isOffline || errorCode(cause) !== 'CONTROL_LOST') throw cause;
          const message = `${name} is offline. Run the command again when it has reconnected`;
          throw new ControlError('CONTROL_LOST', message, { cause, details: { node }, canRetry: true });
        });
      return { kind: 'work', run };
    },
  };
}

interface MemberCall {
  readonly path: string;
  readonly body: Body;
  readonly caller: Caller;
  /** The host's name, for error messages. */
  readonly name: string;
}

/** Makes a control call on another host, without validating the result. Rejects with CONTROL_REMOTE or CONTROL_LOST. */
export async function callMember(
  node: PeerId,
  { path, body, caller, name }: MemberCall,
  { swarm, clock }: { readonly swarm: Pick<QuarrySwarm, 'callMember'>; readonly clock: Clock },
  { signal }: Abortable,
): Promise<unknown> {
  const message = { path, body, for: whoText(caller) };
  try {
    const bytes = await within(clock, RESPONSE_TIMEOUT_MS, signal, (options) =>
      swarm.callMember(node, encoded(message), options),
    );
    const answer = JSON.parse(Buffer.from(bytes).toString()) as { result?: unknown; error?: ControlFailure };
    if (!answer.error) return answer.result;
    throw new ControlError('CONTROL_REMOTE', `${name}: ${answer.error.message}`, {
      details: { node, codes: answer.error.codes },
    });
  } catch (cause) {
    if (cause instanceof ControlError) throw cause;
    signal.throwIfAborted();
    if (isTimeout(cause))
      throw new ControlError(
        'CONTROL_LOST',
        `${name} did not respond within ${RESPONSE_TIMEOUT_MS / 1000} s. It may still apply the change`,
      );
    const isRefused = codesOf(cause).includes('SWARM_REFUSED');
    throw new ControlError(
      'CONTROL_LOST',
      isRefused
        ? `${name} refused the request: it is starting or has received too many requests`
        : `cannot reach ${name}: ${messageOf(cause)}`,
      { cause, details: { node }, canRetry: true },
    );
  }
}

/** Handles control requests from seeders and refuses those from other hosts. Changes are recorded in the audit log. */
export function createMemberRequestHandler(deps: {
  readonly routes: readonly ControlRoute[];
  readonly trusts: (peer: string) => boolean;
  readonly audit: AuditLog;
  readonly logger: Logger;
}): (request: {
  readonly peer: string;
  readonly bytes: Uint8Array;
  readonly signal: AbortSignal;
}) => Promise<Uint8Array> {
  const forMembers = deps.routes.filter(({ isForMembers }) => isForMembers === true);
  const routes = createRouteTable(forMembers.map((route) => audited(route, deps.audit)));
  const answer = async (peer: string, bytes: Uint8Array, signal: AbortSignal): Promise<unknown> => {
    const { path, body, onBehalfOf } = parsed(bytes);
    const found = routes.find('POST', path);
    if (!deps.trusts(peer)) {
      const error = new ControlError(
        'CONTROL_UNAUTHORIZED',
        'this host accepts remote commands only from seeders. Run the command on a seeder or directly on this host',
      );
      // The peer is untrusted, so the caller name that it reports is not logged.
      if (found) deps.audit.refused({ action: actionOf(found.route.path), who: { via: 'swarm', peer }, error });
      throw error;
    }
    if (!found) throw new ControlError('CONTROL_NO_ROUTE', `other hosts cannot request POST ${path}`);
    const caller: Caller = { via: 'swarm', peer, ...(onBehalfOf === '' ? {} : { for: onBehalfOf }) };
    const request = { rest: '', query: new URLSearchParams(), headers: {}, body, caller, signal };
    const work = await found.route.handle(request);
    if (work.kind !== 'work') throw new ControlError('CONTROL_NO_ROUTE', `other hosts cannot request POST ${path}`);
    return await work.run({ signal });
  };
  return async ({ peer, bytes, signal }) => {
    try {
      return encoded({ result: (await answer(peer, bytes, signal)) ?? null });
    } catch (error) {
      if (!isCodedError(error)) deps.logger.error('a request from another host failed', { peer, error });
      const { codes, message } = failureOf(error);
      return encoded({ error: { codes, message } });
    }
  };
}

function encoded(value: object): Uint8Array {
  return new Uint8Array(Buffer.from(JSON.stringify(value)));
}

function parsed(bytes: Uint8Array): { readonly path: string; readonly body: Body; readonly onBehalfOf: string } {
  const { path, body, for: onBehalfOf } = parseBody(Buffer.from(bytes));
  if (typeof path !== 'string' || !v.is(anyTable, body) || 'node' in body)
    throw new ControlError(
      'CONTROL_BAD_REQUEST',
      'a request from another host must have a path and a body, and must not specify a node',
    );
  const name = typeof onBehalfOf === 'string' ? onBehalfOf.slice(0, MAX_FOR_LENGTH) : '';
  return { path, body, onBehalfOf: name };
}

function whoText(caller: Caller): string {
  switch (caller.via) {
    case 'socket':
      return `user ${caller.claimedUser ?? ''} on the unix socket`;
    case 'console':
      return `${caller.name} in the console`;
    case 'swarm':
      return `member ${caller.peer}`;
  }
}
