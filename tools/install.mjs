// Installs the dependencies if they are missing or do not match package-lock.json.
//
// npm writes node_modules/.package-lock.json as its last step, so comparing that file with package-lock.json detects a
// missing, interrupted or outdated installation.
import { spawn } from 'node:child_process';
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const LOCK_DIRECTORY = '.install.lock';
const WAIT_FOR_OTHER_MS = 15 * 60_000;
const POLL_MS = 200;
// The lock holder writes its PID immediately, so a lock that still has no PID after this long is considered abandoned.
const OWNERLESS_LOCK_MS = 10_000;

const NPM_CI = [
  'ci',
  // Passed on the command line so that it overrides any .npmrc file and the environment.
  '--ignore-scripts',
  // The `prepare` script inherits the options of `npm install --global` or `npm pack --dry-run`.
  '--global=false',
  '--dry-run=false',
  '--no-audit',
  '--no-fund',
  '--loglevel=error',
  // Without network access, npm would otherwise retry silently for a minute.
  '--fetch-retry-maxtimeout=10000',
];

/** A user-facing error that states the problem, its cause and the fix. Printed without a stack trace. */
export class InstallError extends Error {
  constructor(what, why, whatToDo) {
    super(`${what}\n  cause: ${why}\n  fix:   ${whatToDo}`);
    this.name = 'InstallError';
  }
}

function readJson(path) {
  try {
    return JSON.parse(readFileSync(path, 'utf8'));
  } catch {
    return undefined; // a missing or truncated file means an incomplete installation
  }
}

/** Returns whether the contents of node_modules match package-lock.json. */
export function isInstalled(root, { needsDevTools = true } = {}) {
  const wanted = readJson(join(root, 'package-lock.json'))?.packages;
  const present = readJson(join(root, 'node_modules', '.package-lock.json'))?.packages;
  if (wanted === undefined || present === undefined) return false;
  return Object.entries(wanted).every(([path, { version, integrity, link, optional, peer, dev, devOptional }]) => {
    if (!path.startsWith('node_modules/') && !path.includes('/node_modules/')) return true; // workspace
    const found = present[path];
    if (found === undefined) return Boolean(optional || peer || (!needsDevTools && (dev || devOptional)));
    return link === found.link && version === found.version && integrity === found.integrity;
  });
}

function isAlive(pid) {
  try {
    process.kill(pid, 0);
    return true;
  } catch (error) {
    return error.code === 'EPERM';
  }
}

function isAbandoned(lock) {
  try {
    const pid = Number(readFileSync(join(lock, 'pid'), 'utf8'));
    if (pid > 0) return !isAlive(pid);
  } catch {
    // The PID has not been written yet, so fall back to the lock's age.
  }
  const stats = statSync(lock, { throwIfNoEntry: false });
  return stats !== undefined && Date.now() - stats.mtimeMs > OWNERLESS_LOCK_MS;
}

/** Acquires the installation lock, waiting while another process holds it. Returns a function that releases it. */
async function lockInstallation(root) {
  const lock = join(root, LOCK_DIRECTORY);
  const giveUpAtMs = Date.now() + WAIT_FOR_OTHER_MS;
  for (let isFirst = true; ; isFirst = false) {
    try {
      mkdirSync(lock);
      writeFileSync(join(lock, 'pid'), String(process.pid));
      return () => rmSync(lock, { recursive: true, force: true });
    } catch (error) {
      if (error.code !== 'EEXIST') throw error;
    }
    if (isAbandoned(lock)) {
      // Rename before deleting: if two processes find the same stale lock, only one rename succeeds.
      const stale = `${lock}.${process.pid}`;
      try {
        renameSync(lock, stale);
      } catch (error) {
        if (error.code !== 'ENOENT') throw error;
      }
      rmSync(stale, { recursive: true, force: true });
      continue;
    }
    if (Date.now() > giveUpAtMs) {
      throw new InstallError(
        'Timed out waiting for another process to install the dependencies.',
        `${lock} is held by a running process.`,
        'Check that process. If it is unrelated to this project, delete the lock directory and try again.',
      );
    }
    if (isFirst) console.error('Waiting for another process to finish installing the dependencies ...');
    await sleep(POLL_MS);
  }
}

const CAUSES = [
  [
    /ENOTFOUND|EAI_AGAIN|ECONNREFUSED|ECONNRESET|ETIMEDOUT|ENETUNREACH|EHOSTUNREACH|ERR_SOCKET_TIMEOUT/,
    'npm cannot reach the registry.',
    'Check the network, the proxy settings and `npm config get registry`, then run the same command again.',
  ],
  [
    /\bEUSAGE\b|in sync/,
    'package.json and package-lock.json are out of sync.',
    'Run `npm install --ignore-scripts` once, and commit package-lock.json.',
  ],
  [/\bENOSPC\b/, 'The disk is full.', 'Free about 500 MB, then run the same command again.'],
  [
    /\bE(ACCES|PERM|ROFS)\b/,
    'npm does not have write permission.',
    "Make the checkout and npm's cache writable for this user, then run the same command again.",
  ],
  [
    /\bE40[13]\b/,
    'The registry denied access.',
    'Check the credentials in your .npmrc, then run the same command again.',
  ],
  [
    /\bE404\b|\bETARGET\b/,
    'A required package was not found in the registry.',
    'Check `npm config get registry`. If it is a mirror, it may be incomplete.',
  ],
];

function runNpmCi(root, needsDevTools) {
  const npm = process.env.npm_execpath?.endsWith('npm-cli.js') ? [process.execPath, process.env.npm_execpath] : ['npm'];
  const [command, ...leading] = npm;
  return new Promise((resolve, reject) => {
    // Redirect all npm output to stderr, so that stdout contains only the output of the task that runs next.
    const child = spawn(command, [...leading, ...NPM_CI, needsDevTools ? '--include=dev' : '--omit=dev'], {
      cwd: root,
      // When npm prepares a git dependency, it passes on `--include=dev`, which would override `--omit`.
      env: { ...process.env, npm_config_include: undefined },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'];
    let wasStopped = false;
    const stop = (signal) => {
      wasStopped = true;
      child.kill(signal);
    };
    for (const signal of signals) process.on(signal, stop);
    let output = '';
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (data) => {
        output = (output + data).slice(-20_000);
        process.stderr.write(data);
      });
    }
    child.on('error', (error) => {
      reject(
        new InstallError('npm could not be started.', error.message, 'Install npm and make sure that it is in PATH.'),
      );
    });
    child.on('close', (code) => {
      for (const signal of signals) process.off(signal, stop);
      if (code === 0) return resolve();
      if (wasStopped)
        return reject(
          new InstallError(
            'The installation was interrupted.',
            'The process received a signal.',
            'Run the same command again.',
          ),
        );
      const [, why, whatToDo] = CAUSES.find(([pattern]) => pattern.test(output)) ?? [];
      reject(
        new InstallError(
          `Could not install the dependencies: \`npm ci\` exited with code ${code}.`,
          why ?? 'See the npm output above.',
          whatToDo ?? 'Fix the problem that npm reported, then run the same command again.',
        ),
      );
    });
  });
}

export async function ensureInstalled(root, { needsDevTools = true } = {}) {
  if (isInstalled(root, { needsDevTools })) return;
  const unlock = await lockInstallation(root);
  try {
    if (isInstalled(root, { needsDevTools })) return; // another process installed them while we waited
    console.error('Installing the dependencies into node_modules (npm ci) ...');
    await runNpmCi(root, needsDevTools);
  } finally {
    unlock();
  }
}
