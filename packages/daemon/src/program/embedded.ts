/** The entry point for running commands and daemons inside another program. The bundle has it as `lib/embedded.js`. */
export { createLogTo } from '../cli/log.ts';
export { runCli } from './run-cli.ts';
