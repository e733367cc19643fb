/**
 * What the node and the standby of a host agree on. Both can accept Nova's connections, and only one of them should.
 *
 * The node stays connected to the unix socket of the standby, and sends a `Heartbeat` every second. The standby answers
 * each line with its `StandbyStatus`. A command sends an empty object, and gets the same answer. Each line is JSON.
 *
 * While the standby has downloads within a limit, the node sends a `Grant` after another on a second connection. The
 * standby answers each when it is used up.
 *
 * After an upgrade the new node meets the old standby, so each field that is added later must be optional.
 */
import * as v from 'valibot';

export const HEARTBEAT_MS = 1000;
/** A process that has sent nothing for this time counts as frozen. */
export const SILENCE_MS = 8000;

/** All that a gateway needs to pass requests on. */
export const settingsSchema = v.object(
  v.entriesFromList(['listen', 'glance', 'caFile', 'instancesPath', 'novaUrl', 'controlSocket'], v.string()),
);
export type PassthroughSettings = v.InferOutput<typeof settingsSchema>;

/** A `ready` node waits until the standby no longer listens. */
const nodeStates = ['starting', 'ready', 'serving', 'stopping'] as const;
export type NodeState = (typeof nodeStates)[number];

export const heartbeatSchema = v.object({
  state: v.picklist(nodeStates),
  /** The standby saves them as the last good settings. */
  settings: v.optional(settingsSchema),
  /** This host's share of the limit on reads from Glance. Null: there is no limit. Undefined: it is not known yet. */
  bytesPerSecond: v.nullish(v.pipe(v.number(), v.gtValue(0))),
});
export type Heartbeat = v.InferOutput<typeof heartbeatSchema>;

/** Bytes that the node has taken from the cluster's limit on reads from Glance, for the standby. */
export const grantSchema = v.object({ grantedBytes: v.pipe(v.number(), v.gtValue(0)) });
export type Grant = v.InferOutput<typeof grantSchema>;

const passthroughReasons = ['absent', 'starting', 'stopping', 'frozen', 'unstable'] as const;
/** What is wrong with the node. `unstable`: it has crashed repeatedly, and must first run for a while. */
export type PassthroughReason = (typeof passthroughReasons)[number];

export const statusSchema = v.object({
  /** Why the standby takes Nova's connections. Undefined: it leaves them to the node. */
  reason: v.optional(v.picklist(passthroughReasons)),
  /** Whether the standby neither listens nor has a connection of Nova. */
  isIdle: v.boolean(),
  /** Whether the standby has a download within a limit. */
  wantsGrants: v.optional(v.boolean()),
  /** Why the standby cannot take the connections although it should. */
  problem: v.optional(v.string()),
  /** Undefined until a node has sent its settings. */
  settings: v.optional(settingsSchema),
});
export type StandbyStatus = v.InferOutput<typeof statusSchema>;
