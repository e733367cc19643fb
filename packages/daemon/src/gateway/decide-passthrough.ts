/**
 * Pure functions that decide whether the standby or the node accepts Nova's connections. All times are in milliseconds
 * on the same clock.
 */
import { SILENCE_MS, type NodeState, type PassthroughReason } from '../common/standby-protocol.ts';

/** A node is considered unstable after two crashes within this window. */
export const CRASH_WINDOW_MS: number = 5 * 60_000;
/** How long an unstable node must stay up before it receives requests, because each crash fails those in flight. */
const PROBATION_MS = 60_000;

/** What the standby knows about its node. */
export interface NodeHistory {
  /** Undefined while no node is connected. */
  readonly node?: { readonly state: NodeState; readonly connectedAtMs: number; readonly heardAtMs: number };
  readonly crashedAtMs?: number;
  readonly isUnstable?: boolean;
}

export function afterHeartbeat(history: NodeHistory, state: NodeState, nowMs: number): NodeHistory {
  return { ...history, node: { state, connectedAtMs: history.node?.connectedAtMs ?? nowMs, heardAtMs: nowMs } };
}

/** A clean stop ends the probation, so that an operator can restart a node after fixing it. */
export function afterDisconnect({ node, ...crashes }: NodeHistory, nowMs: number): NodeHistory {
  if (node?.state === 'stopping') return {};
  if (!node || node.state === 'starting') return crashes; // a failed start affects no requests
  return { crashedAtMs: nowMs, isUnstable: nowMs - (crashes.crashedAtMs ?? -Infinity) < CRASH_WINDOW_MS };
}

/** Returns the reason why the standby should accept Nova's connections, or undefined if the node should. */
export function decidePassthrough({ node, isUnstable }: NodeHistory, nowMs: number): PassthroughReason | undefined {
  if (!node) return 'absent';
  if (nowMs - node.heardAtMs >= SILENCE_MS) return 'frozen';
  if (node.state === 'starting' || node.state === 'stopping') return node.state;
  if (node.state === 'ready' && isUnstable && nowMs - node.connectedAtMs < PROBATION_MS) return 'unstable';
  return undefined;
}
