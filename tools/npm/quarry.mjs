#!/usr/bin/env node
// The `quarry` command that npm installs: the daemon's bundle plus the load harness.
import { start } from '../start.mjs';

const HARNESS_HELP = `
Load harness:
  demo      Shelve and unshelve on this machine, and show what Quarry saves
  simulate  Predict a mass unshelve in your cloud
  storm     Run a load test with real daemons (requires root)`;

if (process.argv.length === 2) process.argv.push('--help');
const command = process.argv[2];
const isHarness = ['demo', 'simulate', 'storm'].includes(command);
if (isHarness) process.argv.splice(2, 1);
start(new URL(`../../dist/lib/${isHarness ? command : 'quarry'}.js`, import.meta.url));
if (command === '--help' || command === '-h') process.on('exit', () => console.log(HARNESS_HELP));
