/**
 * The protocol between the node and the standby on a host. Both can accept Nova's connections, but only one should do
 * so at a time.
 *
 * The node stays connected to the standby's Unix socket and sends a `Heartbeat` every second. The standby responds to
 * each line with its `StandbyStatus`. A CLI command sends an empty object and receives the same response. Each line is
 * a JSON value.
 *
 * While the standby has rate-limited downloads in progress, the node sends one `Grant` at a time on a second
 * connection. The standby responds to each grant once it has been used up.
 *
 * After an upgrade, a new node talks to an old standby, so any field added in the future must be optional.
 */
import * as v from 'valibot';

export const HEARTBEAT_MS = 1000;
/** A process that has sent nothing for this long is considered frozen. */
export const SILENCE_MS = 8000;

/** The settings that a gateway needs in order to forward requests to Glance. */
export const settingsSchema = v.object(
  v.entriesFromList(['listen', 'glance', 'caFile', 'instancesPath', 'novaUrl', 'controlSocket'], v.string()),
);
export type PassthroughSettings = v.InferOutput<typeof settingsSchema>;

/** A node in the `ready` state is waiting for the standby to stop listening. */
const nodeStates = ['starting', 'ready', 'serving', 'stopping'] as const;
export type NodeState = (typeof nodeStates)[number];

export const heartbeatSchema = v.object({
  state: v.picklist(nodeStates),
  /** The standby saves these as the last known good settings. */
  settings: v.optional(settingsSchema),
  /** This host's share of the Glance read limit. Null if there is no limit, and undefined if it is not yet known. */
  bytesPerSecond: v.nullish(v.pipe(v.number(), v.gtValue(0))),
});
export type Heartbeat = v.InferOutput<typeof heartbeatSchema>;

/** Bytes that the node has reserved for the standby from the cluster's Glance read limit. */
export const grantSchema = v.object({ grantedBytes: v.pipe(v.number(), v.gtValue(0)) });
export type Grant = v.InferOutput<typeof grantSchema>;

const passthroughReasons = ['absent', 'starting', 'stopping', 'frozen', 'unstable'] as const;
/**
 * Why the node is not serving Nova. `unstable` means that the node has crashed repeatedly, and must stay up for a while
 * before the standby hands Nova's connections back.
 */
export type PassthroughReason = (typeof passthroughReasons)[number];

export const statusSchema = v.object({
  /** Why the standby is accepting Nova's connections. Undefined while the node is responsible for them. */
  reason: v.optional(v.picklist(passthroughReasons)),
  /** True if the standby is not listening and has no open connections from Nova. */
  isIdle: v.boolean(),
  /** Whether the standby has a rate-limited download in progress. */
  wantsGrants: v.boolean(),
  /** The error that prevents the standby from accepting connections when it should. */
  problem: v.optional(v.string()),
  /** Undefined until a node has sent its settings. */
  settings: v.optional(settingsSchema),
});
export type StandbyStatus = v.InferOutput<typeof statusSchema>;
