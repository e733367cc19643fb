// Installs any missing packages and runs the task of an npm script. This must work immediately after `git clone`, so it
// imports no libraries.
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { constants } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { ensureInstalled, InstallError } from './install.mjs';

const root = dirname(import.meta.dirname);
const bin = (name) => `node_modules/.bin/${name}`;

/**
 * Maps each task to its script and leading arguments. Tasks with `here: true` run in the user's current directory, so
 * that relative paths resolve as the user expects.
 */
const TASKS = {
  test: { command: ['tools/test.ts'], about: 'run the fast tests; `-- <filter>` selects tests' },
  'test:all': { command: ['tools/test.ts', '--all'], about: 'run all tests' },
  'test:cloud': {
    command: ['test/cloud/run.sh'],
    about: 'run scenarios against a real OpenStack cloud (requires root and Debian 12)',
  },
  'test:vm': { command: ['test/vm/run.sh'], about: 'test with AppArmor, NFS and cgroups in a VM (requires root)' },
  coverage: {
    command: ['tools/test.ts', '--coverage'],
    about: 'run tests with line coverage; `-- --all` runs all tests',
  },
  check: { command: ['tools/check.ts'], about: 'check types, lint, formatting, unused code, architecture and links' },
  demo: {
    command: ['tools/demo.ts'],
    here: true,
    about: "run a one-minute demo of Quarry's savings; `-- BASE SNAPSHOT...` uses your own images",
  },
  bench: { command: ['benchmarks/main.ts'], here: true, about: 'run the benchmarks; `-- <name>` selects one' },
  simulate: {
    command: ['packages/simulator/src/main.ts'],
    here: true,
    about: 'simulate unshelve storms in virtual time; `-- --list` lists the scenarios',
  },
  storm: {
    command: ['packages/storm/src/main.ts'],
    here: true,
    about: 'run a load test with real processes and traffic shaping (requires root)',
  },
  results: {
    command: ['benchmarks/results/main.ts'],
    about: 'measure the results published in the README (requires root)',
  },
  screenshots: {
    command: ['tools/screenshots.ts'],
    about: 'take the screenshots in docs/ during a load test (requires root and Chromium)',
  },
  site: { command: ['site/main.mjs'], about: 'build the documentation site; `-- --serve` also serves it' },
  quarry: { command: ['packages/daemon/src/main.ts'], here: true, about: 'run the quarry CLI' },
  bundle: {
    command: ['tools/bundle.ts'],
    about: 'build dist/quarry.mjs, the bundle that hosts run, which uses less memory',
  },
  prepare: { command: ['tools/npm/prepare.ts'], about: 'build dist/ for the npm package, as `npm pack` does' },
  deb: { command: ['tools/package/main.ts', 'deb'], about: 'build the Debian and Ubuntu package in deploy/dist/' },
  rpm: { command: ['tools/package/main.ts', 'rpm'], about: 'build the Rocky Linux and RHEL package in deploy/dist/' },
  image: {
    command: ['tools/package/image.ts'],
    here: true,
    about: 'build the container image (requires podman or Docker)',
  },
  release: {
    command: ['tools/package/release.ts'],
    about: 'build the deb, the rpm, the Nova weigher, an SBOM and SHA256SUMS',
  },
  build: { command: [bin('tsc'), '-b'], about: 'compile every package to dist/' },
  lint: { command: [bin('oxlint'), '--type-aware'], about: 'run the linter with type information' },
  format: { command: [bin('biome'), 'format', '--write'], about: 'format the source files in place' },
};

// Ctrl-C arrives twice, once from the terminal and once forwarded by npm. Repeats within this window are ignored.
const SAME_SIGNAL_MS = 1_000;
const PARENT_POLL_MS = 500;

/** Common task options. If one is typed before `--`, npm consumes it and exports it as `npm_config_<name>`. */
const TASK_OPTIONS = ['console', 'data', 'listen', 'report', 'scenario', 'size'];

/**
 * Terminates any processes left in a task's process group. Ctrl-C is forwarded only to the task, not to its children.
 */
function terminateGroup(leader) {
  try {
    process.kill(-leader, 'SIGTERM');
  } catch {
    // The process group is already empty.
  }
}

/**
 * Runs a command to completion and returns its exit code. The child runs in its own session, so the terminal's Ctrl-C
 * reaches only this process, which forwards each signal exactly once. This process always waits for the child, so that
 * the shell prompt returns only after the task has finished.
 */
function runTask(command, args, options) {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, { ...options, stdio: 'inherit', detached: process.platform !== 'win32' });
    const lastSentMs = new Map();
    const forward = (signal) => {
      const nowMs = performance.now();
      if (signal !== 'SIGWINCH' && nowMs - (lastSentMs.get(signal) ?? -Infinity) < SAME_SIGNAL_MS) return;
      lastSentMs.set(signal, nowMs);
      child.kill(signal);
    };
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGWINCH']) process.on(signal, forward);
    // npm does not forward SIGTERM, so detect that npm has exited by polling for a change of parent PID.
    const parent = process.ppid;
    const isUnderNpm = process.env.npm_lifecycle_event !== undefined;
    const parentPoll = setInterval(() => {
      if (!isUnderNpm || process.ppid === parent) return;
      clearInterval(parentPoll); // a second signal would force an immediate exit
      forward('SIGTERM');
    }, PARENT_POLL_MS);
    child.on('error', reject);
    child.on('exit', (code, signal) => {
      clearInterval(parentPoll);
      terminateGroup(child.pid);
      resolve(code ?? 128 + (constants.signals[signal] ?? 0));
    });
  });
}

async function main([name, ...args]) {
  const task = Object.hasOwn(TASKS, name ?? '') ? TASKS[name] : undefined;
  if (task === undefined) {
    const lines = Object.entries(TASKS).map(([known, { about }]) => `  ${known.padEnd(10)} ${about}`);
    console.error(`Usage: node tools/run.mjs <task> [arguments]\n\n${lines.join('\n')}`);
    if (name !== undefined) console.error(`\nUnknown task "${name}".`);
    return 2;
  }
  const consumed = TASK_OPTIONS.find((option) => process.env[`npm_config_${option}`] !== undefined);
  if (consumed !== undefined && task.here && process.env.npm_lifecycle_event === name) {
    console.error(`npm consumed the option --${consumed}. Put "--" before the arguments: npm run ${name} -- ...`);
    return 2;
  }
  // npm runs `prepare` when it installs Quarry from git, where the test and lint tools would be most of the download.
  await ensureInstalled(root, { needsDevTools: name !== 'prepare' });
  // npm prefers a `node` in node_modules/.bin, which the installation has just deleted if the checkout was outdated.
  if (!existsSync(process.execPath)) return await runTask('node', process.argv.slice(1), {});
  // npm changes the working directory to the project root. INIT_CWD is the directory where the user ran npm.
  const typedIn = process.env.npm_lifecycle_event === name ? process.env.INIT_CWD : undefined;
  const [script, ...leading] = task.command;
  const [interpreter, ...flags] = script.endsWith('.sh') ? ['bash'] : [process.execPath, '--conditions=source'];
  return await runTask(interpreter, [...flags, join(root, script), ...leading, ...args], {
    cwd: task.here ? (typedIn ?? process.cwd()) : root,
    // Put this Node.js first in PATH, so that it is also used when the task spawns `node`.
    env: {
      ...process.env,
      PATH: [dirname(process.execPath), join(root, 'node_modules', '.bin'), process.env.PATH].join(delimiter),
    },
  });
}

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  if (!(error instanceof InstallError)) throw error;
  console.error(`\n${error.message}`);
  process.exitCode = 1;
}
