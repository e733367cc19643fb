/** Process helpers shared by tests and benchmarks. See ../README.md. */
export { makeDaemonBundle } from './toolkit/daemon-bundle.ts';
export { memoryOf, usageOfThreads, usageOfTree } from './toolkit/process-usage.ts';
export type { ThreadUsage } from './toolkit/process-usage.ts';
export { findCommand, nodeCommand, runToEnd, startProcess } from './toolkit/processes.ts';
export type { RunningProcess } from './toolkit/processes.ts';
export { spawnWriter, type RunningWriter, type WriterOptions } from './toolkit/spawn-writer.ts';
export {
  daemonEnvironment,
  daemonFlags,
  nodeEnvironment,
  startDaemon,
} from './toolkit/start-daemon.ts';
export type { RunningDaemon } from './toolkit/start-daemon.ts';
export { pollUntilSolved } from './toolkit/timeouts.ts';
