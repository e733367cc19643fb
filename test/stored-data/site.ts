// A seeder and a node of any build, with fixed host names and a fixed date. They are driven only through the command
// line, which is the interface that stays the same between releases.
import { join } from 'node:path';
import { findFreePort, flagArgs, nodeCommand, runQuarry, startDaemon, type RunningDaemon } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { imageOfBytes, type GlanceImage } from '../integration/support/small-glance.ts';

/** Also the names of the data directories. */
export type HostName = 'controller' | 'compute-1';

/** A command's `--json` output. Its type is what the tests check. */
export type Json = ReturnType<typeof JSON.parse>;

export interface Site extends AsyncDisposable {
  readonly root: string;
  startSeeder(glanceUrl: string): Promise<RunningDaemon>;
  startNode(glanceUrl: string, seeder?: RunningDaemon): Promise<RunningDaemon & { readonly url: string }>;
  /** Runs a command with `--json` on a host. Resolves to its result or its error. */
  run(host: HostName, ...args: readonly string[]): Promise<Json>;
  /** Repeats a command until its result is as wanted. */
  poll(host: HostName, args: readonly string[], holds: (result: Json) => boolean): Promise<Json>;
}

/** Shortly after the creation time that the fake Glance reports. */
export const WRITTEN_AT_MS: number = Date.parse('2026-11-22T08:00:00Z');
/** No other test listens on this IP address, so the ports that the frozen data remembers stay closed. */
const LISTEN = '/ip4/127.83.0.1/tcp/0';
const POLLS = 120;
const WITHOUT_DATA = new Set(['scan', 'key']);
/** Makes SIGUSR2 fire the pending ten-minute timers, such as the one that samples the readiness of snapshots. */
const SKIP_TEN_MINUTES = `const timers = new Map(); const { setTimeout: start, clearTimeout: clear } = globalThis;
  globalThis.setTimeout = Object.assign((callback, ms, ...args) => {
    const timer = start(callback, ms, ...args);
    if (ms > 599000 && ms <= 600000) timers.set(timer, callback);
    return timer;
  }, start);
  globalThis.clearTimeout = (timer) => { timers.delete(timer); clear(timer); };
  process.on('SIGUSR2', () => [...timers].forEach(([timer, callback]) => { clearTimeout(timer); callback(); }));`;

/** The clocks of the daemons and commands start at `wallMs`, so nothing in the frozen data ever expires. */
export function createSite(script: string, root: string, wallMs: number): Site {
  const shiftMs = wallMs - systemClock.wallMs();
  const daemons: RunningDaemon[] = [];
  const environmentOf = (host: HostName): NodeJS.ProcessEnv => {
    const preload = `const { now } = Date; Date.now = () => now() + ${shiftMs};
      process.getBuiltinModule('os').hostname = () => '${host}';
      process.getBuiltinModule('module').syncBuiltinESMExports();
      ${SKIP_TEN_MINUTES}`;
    const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(preload)}`;
    return { ...process.env, NODE_OPTIONS, TZ: 'UTC' };
  };
  const start = async (host: HostName, command: string, flags: Record<string, string>): Promise<RunningDaemon> => {
    const common = { json: true, data: join(root, host), listen: LISTEN, drain: '0s', 'min-free': '0' } as const;
    const args = flagArgs({ ...common, ...flags });
    const daemon = await startDaemon(host, nodeCommand(script, command, ...args), { env: environmentOf(host) });
    daemons.push(daemon);
    return daemon;
  };
  const run: Site['run'] = async (host, ...args) => {
    const data = WITHOUT_DATA.has(args[0] ?? '') ? [] : ['--data', join(root, host)];
    const { out, err } = await runQuarry([...args, '--json', ...data], { script, env: environmentOf(host) });
    return JSON.parse(out || err);
  };
  return {
    root,
    startSeeder: (glanceUrl) => start('controller', 'seed', { origin: 'glance', 'origin-url': glanceUrl, watch: '1h' }),
    async startNode(glance, seeder) {
      const gateway = `127.0.0.1:${await findFreePort()}`;
      const flags = { gateway, glance, 'gateway-drain': '1s', ...(seeder && { bootstrap: seeder.address }) };
      // On a busy machine, a download can stall for seconds. That must not make the node fall back to Glance.
      return { ...(await start('compute-1', 'node', { ...flags, 'gateway-stall': '60s' })), url: `http://${gateway}` };
    },
    run,
    async poll(host, args, holds) {
      for (let count = 1; ; count += 1) {
        const result = await run(host, ...args);
        if (holds(result)) return result;
        if (count === POLLS) throw new Error(`quarry ${args.join(' ')} still returns ${JSON.stringify(result)}`);
        await systemClock.sleep(250);
      }
    },
    async [Symbol.asyncDispose]() {
      await Promise.all(daemons.map((daemon) => daemon.stop()));
    },
  };
}

/** Stops a daemon cleanly, so that it saves all of its state. */
export async function stop(daemon: RunningDaemon): Promise<void> {
  daemon.signal('SIGTERM');
  await daemon.ended;
}

/** Returns data that compresses to almost nothing, but is large enough for the gateway to cache. */
export function bytesOf(name: string): Buffer {
  return Buffer.concat(Array.from({ length: 20 }, (_, block) => Buffer.alloc(2 ** 16, `${name} block ${block}\n`)));
}

/** Returns the same image in every run. */
function imageOf(digit: number, name: string, visibility: GlanceImage['visibility'], fields = {}): GlanceImage {
  const id = `${`${digit}`.repeat(8)}-0000-4000-8000-000000000000`;
  return { ...imageOfBytes(bytesOf(name), visibility), id, fields: { name, disk_format: 'raw', ...fields } };
}

type ImageName = 'base' | 'retired' | 'unsigned' | 'oldSnapshot' | 'purged' | 'erased';

export const INSTANCE = '99999999-0000-4000-8000-000000000000';
export const ERASED_PROJECT = 'e'.repeat(32);
/** A snapshot that predates the purge of its project, and that no host sees during the scenario. */
export const UNSEEN_SNAPSHOT: GlanceImage = imageOf(7, 'unseen-shelved', 'private', {
  image_type: 'snapshot',
  owner: ERASED_PROJECT,
});

export const IMAGES: Readonly<Record<ImageName, GlanceImage>> = {
  base: imageOf(1, 'debian', 'public'),
  retired: imageOf(2, 'retired', 'public'),
  unsigned: imageOf(3, 'golden', 'private'),
  oldSnapshot: imageOf(4, 'old-shelved', 'private', { image_type: 'snapshot', created_at: '2026-01-01T00:00:00Z' }),
  purged: imageOf(5, 'purged', 'public'),
  erased: imageOf(6, 'erased', 'private', { owner: ERASED_PROJECT }),
};
