/** Decides whether the standby or the node takes Nova's connections. Pure. Times are in milliseconds of one clock. */
import { SILENCE_MS, type NodeState, type PassthroughReason } from '../common/standby-protocol.ts';

/** A node is unstable after two crashes within this time. */
export const CRASH_WINDOW_MS: number = 5 * 60_000;
/** An unstable node must run for this time before it gets requests. Each crash would fail those that it has. */
const PROBATION_MS = 60_000;

/** What the standby knows of its node. */
export interface NodeHistory {
  /** Undefined while no node is connected. */
  readonly node?: { readonly state: NodeState; readonly connectedAtMs: number; readonly heardAtMs: number };
  readonly crashedAtMs?: number;
  readonly isUnstable?: boolean;
}

export function afterHeartbeat(history: NodeHistory, state: NodeState, nowMs: number): NodeHistory {
  return { ...history, node: { state, connectedAtMs: history.node?.connectedAtMs ?? nowMs, heardAtMs: nowMs } };
}

/** A clean stop ends the probation, so an operator can restart a node that she has repaired. */
export function afterDisconnect({ node, ...crashes }: NodeHistory, nowMs: number): NodeHistory {
  if (node?.state === 'stopping') return {};
  if (!node || node.state === 'starting') return crashes; // a failed start has harmed no request
  return { crashedAtMs: nowMs, isUnstable: nowMs - (crashes.crashedAtMs ?? -Infinity) < CRASH_WINDOW_MS };
}

/** Undefined if the node takes the connections. */
export function decidePassthrough({ node, isUnstable }: NodeHistory, nowMs: number): PassthroughReason | undefined {
  if (!node) return 'absent';
  if (nowMs - node.heardAtMs >= SILENCE_MS) return 'frozen';
  if (node.state === 'starting' || node.state === 'stopping') return node.state;
  if (node.state === 'ready' && isUnstable && nowMs - node.connectedAtMs < PROBATION_MS) return 'unstable';
  return undefined;
}
