/**
 * daemon: the program `quarry`. It connects the other packages. Start at `compose.ts`, and then read one feature.
 * This entry exports only what a client of a running daemon needs.
 *
 * A folder imports only folders above it in this list. `compose.ts` and `catalogs.ts` connect them.
 *   common            errors, state files, timeouts, systemd, the types of control calls
 *   config, metrics   the settings and metrics that belong to no feature
 *   control           the server and client for control calls, the console's port, and the audit log
 *   cli               what commands share: tables, questions, exit codes, the log
 *   cluster           connections to other hosts, their names, and what they report
 *   images            finds, offers, leases and deletes the images of this host
 *   operator          limits, bans and the list of hosts: what changes while the daemon runs
 *   node              opens the groups of parts, and defines what a feature is
 *   gateway           the standby, and the gateway. That starts after all features, and stops before them
 *   features          one folder for each feature. Each command belongs to one
 *   program           parses the command line, and runs a daemon as a process
 *
 * The standby: systemd holds the gateway's socket, and gives it to the node and to the standby. The node sends
 * heartbeats, from which the standby decides who accepts connections (`gateway/decide-passthrough.ts`). Nova reads the
 * record of a snapshot before it uploads it, and both requests must reach the same process. So the process that leaves
 * keeps its connections until Nova has paused.
 *
 * The list of hosts: a join token admits a host (`features/join`), and an operator approves it into a group
 * (`features/hosts`). Both are signed settings, from which `cluster/host-list.ts` derives the state of each host.
 *
 * The main thread runs the tracker, the limits, the index of the cache, libp2p and the gateway. The packages `transfer`
 * and `image` have threads of their own. All other reads and writes of files use the thread pool of Node.js.
 */
export { createTerminal } from './cli/terminal.ts';
export type { Terminal } from './cli/terminal.ts';
export * from './control/control-api.ts';
export { createControlClient } from './control/control-client.ts';
export type { ControlClient } from './control/control-client.ts';
export { explainFetch, listFetches } from './features/explain/index.ts';
export { showPins } from './features/pins/api.ts';
export { startPrefetch } from './features/prefetch/api.ts';
export { showShelved } from './features/shelved/api.ts';
export type { DaemonStatus } from './common/call-types.ts';
