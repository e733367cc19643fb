/** The rule for cache misses, which the simulator shares with the daemon. Start at `decide-miss.ts`. */
export { decideMiss, type MissDecision, type MissFacts } from './decide-miss.ts';
export { createMissHistory, type MissHistory } from './miss-history.ts';
