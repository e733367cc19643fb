/**
 * Injects faults into a real cache's file system and LevelDB calls. Load this module into a daemon with `--import`.
 * QUARRY_FAULT sets the initial fault, and the `X-Fault` header of a gateway request sets the next one. All of the
 * daemon's threads share the fault plan. Each fault that triggers appends a line to the file QUARRY_FAULT_LOG.
 */
import { subscribe } from 'node:diagnostics_channel';
import fs from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads';

const CODES = ['ENOSPC', 'EIO', 'EMFILE', 'EROFS', 'HANG', 'THROW'];
const TEXTS = ['No space left on device', 'Input/output error', 'Too many open files', 'Read-only file system'];
const [CODE, CALLS, FIRST, COUNT] = [0, 1, 2, 3];
/** Matches the cache and the spool, but not `packages/cache`, from which a daemon that runs from source loads code. */
const CACHE_PATH = /(?<!\/packages)\/(cache|spool)(\/|$)/;

type Call = (...args: unknown[]) => unknown;

if (isMainThread) setEnvironmentData('fault', new Int32Array(new SharedArrayBuffer(16)));
const plan = getEnvironmentData('fault') as Int32Array;
const log = fs.openSync(process.env.QUARRY_FAULT_LOG ?? '/dev/null', 'a');
const { writeSync } = fs;
const hanging: (() => void)[] = [];

/**
 * `text` consists of the error code, the number of calls that still succeed, and the number of calls that then fail.
 */
function setPlan(text = 'EIO 0 0'): void {
  const [code = '', first, count] = text.split(' ');
  plan.set([CODES.indexOf(code), 0, Number(first), Number(count)]);
  if (code !== 'HANG') for (const resume of hanging.splice(0)) resume();
  if (code === 'THROW') setTimeout(() => JSON.parse('injected timer exception'));
  if (code === 'THROW') void Promise.reject(new Error('injected unhandled rejection'));
}

function isInCache(target: unknown): boolean {
  const fd = (target as { fd?: number } | undefined)?.fd ?? target;
  try {
    return CACHE_PATH.test(typeof fd === 'number' ? fs.readlinkSync(`/proc/self/fd/${fd}`) : String(target));
  } catch {
    return false; // the file is already closed
  }
}

function patch(owner: object, names: string, style: 'path' | 'handle' | 'callback' | 'sync' | 'level'): void {
  for (const name of names.split(' ')) {
    const real = Reflect.get(owner, name) as Call;
    function faulty(this: unknown, ...args: unknown[]): unknown {
      const run = (): unknown => real.apply(this, args);
      if (style !== 'level' && !isInCache(style === 'handle' ? this : args[0])) return run();
      const at = Atomics.add(plan, CALLS, 1) - Atomics.load(plan, FIRST);
      const index = Atomics.load(plan, CODE);
      if (at < 0 || at >= Atomics.load(plan, COUNT)) return run();
      if (at === 0) writeSync(log, `${CODES[index]} ${name}\n`);
      if (CODES[index] === 'HANG')
        return style === 'sync' ? run() : new Promise<void>((resume) => hanging.push(resume)).then(run);
      const code = style === 'level' ? 'LEVEL_IO_ERROR' : CODES[index];
      const error = Object.assign(new Error(`${code}: ${TEXTS[index]}`), { code });
      if (style === 'sync') throw error;
      return style === 'callback' ? setImmediate(args.at(-1) as Call, error) : Promise.reject(error);
    }
    Reflect.set(owner, name, Object.assign(faulty, real));
  }
}

const handle = await fs.promises.open('/dev/null');
patch(Object.getPrototypeOf(handle), 'read write writev readFile writeFile sync datasync stat truncate', 'handle');
await handle.close();
patch(fs.promises, 'open mkdir chmod readdir readFile writeFile rename link rm unlink stat statfs', 'path');
patch(fs, 'read write', 'callback');
patch(fs, 'readSync writeSync', 'sync');
syncBuiltinESMExports();

if (isMainThread) {
  const dlopen = process.dlopen.bind(process);
  process.dlopen = (...args) => {
    dlopen(...args);
    const { exports } = args[0] as { exports: object };
    if ('db_open' in exports) patch(exports, 'db_open db_get db_get_many chained_batch_write iterator_nextv', 'level');
  };
  setPlan(process.env.QUARRY_FAULT);
  subscribe('http.server.request.start', (message) => {
    const fault = (message as { request: IncomingMessage }).request.headers['x-fault'];
    if (typeof fault === 'string') setPlan(fault);
  });
}
