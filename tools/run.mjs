#!/usr/bin/env node
// Entry point for all npm scripts: `node tools/run.mjs <task> [arguments]`.
import { start } from './start.mjs';

start(new URL('run-task.mjs', import.meta.url));
