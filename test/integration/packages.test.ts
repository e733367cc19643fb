// Installs, upgrades and removes the packages in a clean system, and runs the commands from their systemd units.
import { execFile, spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { version as ownVersion } from '../../packages/daemon/src/version.ts';
import { makePackages } from '../../tools/package/main.ts';
import { completeRelease } from '../../tools/package/release.ts';
import { findRuntime } from '../../tools/package/runtime.ts';
import { sha256 } from '../../tools/package/sbom.ts';
import { makeWheel } from '../../tools/package/wheel.ts';
import { describeIf, isInstalled } from '../setup/describe-with.ts';

const run = promisify(execFile);
const missing = [
  ...(['binutils', 'lintian', 'python3-setuptools', 'python3-wheel', 'rpm'] as const).filter(
    (name) => !isInstalled(name),
  ),
  ...(process.getuid?.() === 0 ? [] : ['root']),
];

const FAST = { isCompressed: false };

const SYSTEMCTL = `#!/bin/sh
case $1 in
  is-*) [ "$3" = quarry-node.service ] ;;
  enable | start) echo "$@" >> /started ;;
esac
`;

let directory: string;
let deb: string;
let rpmFile: string;
let cleanSystem: Promise<CleanSystem>;
beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-deb-test-'));
  cleanSystem = createSystem(join(directory, 'system'));
  cleanSystem.catch(() => {}); // reported by the test that awaits it
  [deb, rpmFile] = await makePackages(join(directory, 'one'), ['deb', 'rpm'], FAST);
});
const running = new Set<ChildProcess>();
afterAll(async () => {
  await cleanSystem.catch(() => {});
  for (const child of running) {
    if (child.exitCode !== null || child.signalCode !== null) continue;
    child.kill('SIGKILL');
    await once(child, 'close');
  }
  await rm(directory, { recursive: true, force: true });
});

describeIf(missing, 'distribution packages', () => {
  test('builds byte-identical packages again under a strict umask', async () => {
    const usual = [deb, rpmFile, makeWheel(join(directory, 'usual'))];
    const umask = process.umask(0o077);
    onTestFinished(() => void process.umask(umask));
    const again = join(directory, 'strict');
    const strict = [...(await makePackages(again, ['deb', 'rpm'], FAST)), makeWheel(again)];
    expect(strict.map(sha256)).toEqual(usual.map(sha256));
  });

  test('releases the packages with checksums, an SBOM and the licenses of their components', async () => {
    const [release, files] = [dirname(deb), join(directory, 'unpacked')];
    const [, , sbom = ''] = completeRelease(deb, rpmFile);
    const { stdout: checked } = await run('sha256sum', ['--strict', '-c', 'SHA256SUMS'], { cwd: release });
    expect(checked.match(/: OK$/gm)).toHaveLength(readdirSync(release).length - 1);

    const text = readFileSync(sbom, 'utf8');
    expect(text).not.toMatch(/https?:/);
    expect(text).not.toContain(join(import.meta.dirname, '../..'));
    const { components } = JSON.parse(text) as {
      components: { type: string; name: string; version?: string; hashes: { content: string }[]; pedigree?: object }[];
    };
    const names = components.map(({ name }) => name);
    // One component each from the bundle, the web console, a native add-on and the runtime.
    expect(names).toEqual(expect.arrayContaining(['libp2p', 'preact', 'classic-level', 'node']));
    expect(names.filter((name) => /^(esbuild|vitest|@types\/|@quarry\/)/.test(name))).toEqual([]);

    expect(components.find(({ name }) => name === 'node')?.pedigree).toMatchObject({
      ancestors: [{ hashes: [{ content: sha256(process.execPath) }] }],
      notes: expect.stringContaining(findRuntime().isOfficial ? 'layout of the official' : 'unknown source'),
    });

    await run('dpkg-deb', ['--extract', deb, files]);
    const { stdout: licenses } = await run('zcat', [join(files, 'usr/share/doc/quarry/modules.LICENSES.gz')]);
    expect(licenses).toContain('The LevelDB Authors');
    for (const { type, name, version, hashes } of components) {
      if (type === 'library') expect(licenses).toContain(`==== ${name} ${version}: `);
      if (type === 'file')
        expect(hashes[0]?.content).toBe(
          createHash('sha256')
            .update(readFileSync(join(files, name)))
            .digest('hex'),
        );
    }
    for (const file of readdirSync(files, { recursive: true, encoding: 'utf8' })) {
      const [, module] = /node_modules\/((?:@[^/]+\/)?[^/]+)\/package[.]json$/.exec(file) ?? [];
      if (module !== undefined) expect(names).toContain(module);
      if (file.endsWith('.node')) expect(names).toContain(`/${file}`);
    }
  });

  test('passes lintian without errors', async () => {
    // Skip the spelling check, which never reports an error but takes half of the total time because it scans all of
    // Node.js. Only the packages for tests are uncompressed.
    const args = [
      '--allow-root',
      '--dont-check-part',
      'binaries/spelling',
      '--suppress-tags',
      'uses-no-compression-for-control-tarball,uses-no-compression-for-data-tarball',
      '--fail-on',
      'none',
      '--tag-display-limit',
      '0',
      deb,
    ];
    // lintian leaves a file behind in TMPDIR.
    const { stdout } = await run('lintian', args, { env: { ...process.env, TMPDIR: directory } });
    expect(stdout.split('\n').filter((line) => line.startsWith('E:'))).toEqual([]);
  });

  test('includes man pages for all commands and settings that render without warnings', async () => {
    const pages = join(directory, 'man');
    await mkdir(pages);
    await run('sh', [
      '-c',
      `dpkg-deb --fsys-tarfile ${deb} | tar -xC ${pages} --strip-components=5 ./usr/share/man/man1 && gunzip ${pages}/*`,
    ]);
    const text = readFileSync(join(pages, 'quarry.1'), 'utf8');
    for (const word of ['quarry\\-fetch', 'originBytesPerSecond', '.SH EXIT STATUS']) expect(text).toContain(word);
    expect(readdirSync(pages)).toContain('quarry-config-show.1');
    // The command that `man --warnings` runs, but invoked once for all pages.
    const argv = ['-k', '-mandoc', '-wmac', '-Tutf8', '-rLL=97n', '-z', ...readdirSync(pages)];
    expect((await run('groff', argv, { cwd: pages, env: { ...process.env, LC_ALL: 'C.UTF-8' } })).stderr).toBe('');
  });

  test('installs on a clean system, serves a fetch, and leaves no processes or files after a purge', async () => {
    const system = await cleanSystem;
    const before = await system.files();
    await system.run('dpkg', '-i', await system.bring(deb));
    const units = Object.fromEntries(
      ['node', 'seeder'].map((role) => [
        role,
        /^ExecStart=(.*)$/m.exec(system.read(`/usr/lib/systemd/system/quarry-${role}.service`))?.[1]?.split(' ') ?? [],
      ]),
    );
    expect(await system.run('quarry', '--version')).toMatch(/^\d+\.\d+\.\d+\+\d{14}\n$/);

    const nodeBuild = ['-p', 'JSON.stringify([process.versions, process.config])'];
    expect(await system.run('/usr/lib/quarry/bin/node', ...nodeBuild)).toBe(
      (await run(process.execPath, nodeBuild)).stdout,
    );
    // No unit may depend on a checkout or on the host's Node.js.
    const commands = await system.run('sh', '-c', 'grep -h ^Exec /usr/lib/systemd/system/quarry*');
    expect(new Set(commands.match(/[\w/.]*node(?= (--\S+ )*\S+[.]mjs)|\S+[.]mjs/g))).toEqual(
      new Set(['/usr/lib/quarry/bin/node', '/usr/lib/quarry/quarry.mjs']),
    );

    await system.run('quarry', 'key', '/etc/quarry/cluster.key');
    await system.run('chown', 'quarry:quarry', '/etc/quarry/cluster.key');
    const image = randomBytes(3 * 2 ** 20 + 77);
    await system.write('/srv/images/disk.raw', image);
    const settings = (data: string, more = ''): string =>
      `[node]\ndataDirectory = "${data}"\n[network]\nlisten = ["/ip4/127.0.0.1/tcp/0"]\nclusterKeyFile = "/etc/quarry/cluster.key"\n${more}`;
    await system.write('/etc/quarry/seeder.toml', settings('/var/lib/quarry/seeder'));
    const { node = [], seeder = [] } = units;
    const seederDaemon = system.start([...seeder, '--json', '/srv/images']);
    const ready = await seederDaemon.waitForEvent('ready');
    await seederDaemon.waitForEvent('seeded');
    await system.write(
      '/etc/quarry/quarry.toml',
      settings('/var/lib/quarry', `bootstrap = ["${String(ready.addresses)}"]\n`),
    );
    const nodeDaemon = system.start([...node, '--json']);
    await nodeDaemon.waitForEvent('ready');
    await system.asQuarry(
      'quarry',
      'fetch',
      '--config',
      '/etc/quarry/quarry.toml',
      'disk.raw',
      '/var/lib/quarry/disk.raw',
    );
    expect(image.equals(await readFile(join(system.root, 'var/lib/quarry/disk.raw')))).toBe(true);

    // Both daemons are still running. Removing the package must stop them.
    await system.run('dpkg', '-r', 'quarry');
    await Promise.all([seederDaemon.ended, nodeDaemon.ended]);
    expect(existsSync(join(system.root, 'etc/quarry/quarry.toml'))).toBe(true);
    const cached = (await system.files()).filter((file) => /^\/var\/lib\/quarry\/.*cache\//.test(file));
    expect(cached.map((file) => basename(file))).toEqual(['FORMAT', 'FORMAT']);
    await system.run('dpkg', '-P', 'quarry');
    const left = (await system.files()).filter((file) => !before.includes(file) && !file.startsWith('/srv/images'));
    // Ignore the backups and logs that dpkg and useradd keep.
    expect(
      left.filter(
        (file) => !/^\/etc\/(passwd|group|shadow|gshadow|subuid|subgid)-$|^\/var\/(lib\/dpkg|log)\//.test(file),
      ),
    ).toEqual([]);
    expect(left.filter((file) => file.includes('quarry'))).toEqual([]);
  });

  test('the RPM installs the same daemon, preserves modified settings on upgrade, and preserves keys on removal', async () => {
    const system = await cleanSystem;
    const rpm = async (...argv: readonly string[]): Promise<string> =>
      (await run('rpm', ['--root', system.root, '--dbpath', '/var/lib/rpm', ...argv])).stdout;
    const [older, newer] = [await makeRpmAt(1_700_000_000), rpmFile];
    const settings = '/etc/quarry/quarry.toml';

    // The dependencies use Rocky Linux package names, but this system is Debian.
    await rpm('--install', '--nodeps', older);
    expect(await system.run('quarry', '--version')).toBe(`${ownVersion}+20231114221320\n`);
    expect(await system.run('stat', '-c', '%U %a', '/var/lib/quarry')).toBe('quarry 700\n');
    expect(await rpm('--query', '--requires', 'quarry')).toMatch(/glibc >= 2\.28\n[^]*libatomic/);
    const files = (await rpm('--query', '--list', 'quarry')).split('\n');
    const units = files.filter((file) => file.startsWith('/usr/lib/systemd/system/'));
    expect(units.map((unit) => basename(unit))).toEqual(
      expect.arrayContaining(['quarry-node.service', 'quarry-compact.timer']),
    );

    await system.write(settings, '[node]\nzone = "rack-1"\n');
    await rpm('--upgrade', '--nodeps', newer);
    expect(await system.run('quarry', '--version')).toBe(
      await rpm('--query', '--queryformat', '%{VERSION}\n', '--package', newer),
    );
    expect(system.read(settings)).toContain('rack-1');

    await system.write('/var/lib/quarry/identity', 'kept');
    await rpm('--erase', 'quarry');
    const left = (await system.files()).filter((file) => file.includes('quarry'));
    expect(left.sort()).toEqual(['/etc/quarry', `${settings}.rpmsave`, '/var/lib/quarry', '/var/lib/quarry/identity']);

    // systemd cannot run here, so a stub systemctl reports one running service. The test cloud uses real systemd.
    await system.write('/run/systemd/system/.keep', '');
    await system.write('/usr/bin/systemctl', SYSTEMCTL);
    await system.run('chmod', '+x', '/usr/bin/systemctl');
    await rpm('--install', '--nodeps', newer);
    await system.write(settings, '[node]\nzone = "rack-2"\n');
    await rpm('--erase', 'quarry');
    await rpm('--install', '--nodeps', newer);
    expect(system.read('/started')).toBe('enable quarry-node.service\nstart quarry-node.service\n');
    expect(system.read(settings)).toContain('rack-2');
  });

  test('ships valid systemd units with a low security exposure level', async () => {
    const units = join(directory, 'units');
    await run('cp', ['-r', join(import.meta.dirname, '../../deploy/systemd'), units]);
    const names = readdirSync(units).filter((name) => /[.](?:service|socket|slice|timer)$/.test(name));
    const all = names.map((name) => join(units, name));
    const services = all.filter((unit) => unit.endsWith('.service'));
    // systemd-analyze also checks that the executable exists, and this Node.js may be outside its search path.
    await run('sed', ['-i', `s|^ExecStart=node |ExecStart=${process.execPath} |`, ...services]);
    // systemd-analyze also reports on this machine's other units, so filter its output.
    const { stderr } = await run('systemd-analyze', ['verify', '--man=no', ...all]);
    expect(stderr.split('\n').filter((line) => line.includes('quarry'))).toEqual([]);
    for (const unit of services) {
      const { stdout } = await run('systemd-analyze', ['security', '--offline=true', '--no-pager', unit]);
      // The FUSE server has a higher limit because its mount must be visible to the entire host, so it starts as root
      // and has no private mount namespace.
      const limit = basename(unit) === 'quarry-fuse.service' ? 5 : 2.5;
      expect(Number(/exposure level for \S+: (\d+\.\d+)/.exec(stdout)?.[1])).toBeLessThan(limit);
    }
  });
});

/** Builds the RPM as if from a commit at `epoch` (seconds since 1970). */
async function makeRpmAt(epoch: number): Promise<string> {
  process.env.SOURCE_DATE_EPOCH = String(epoch);
  try {
    return (await makePackages(join(directory, 'rpm'), ['rpm'], FAST))[0];
  } finally {
    delete process.env.SOURCE_DATE_EPOCH;
  }
}

interface CleanSystem {
  readonly root: string;
  read(path: string): string;
  write(path: string, content: string | Uint8Array): Promise<void>;
  /** Copies a file into the system and returns its path there. */
  bring(path: string): Promise<string>;
  run(...argv: readonly string[]): Promise<string>;
  asQuarry(...argv: readonly string[]): Promise<string>;
  /** Starts a long-running command as the daemon's user. */
  start(argv: readonly string[]): Daemon;
  /** Lists every path in the system. */
  files(): Promise<readonly string[]>;
}

interface Daemon {
  readonly process: ChildProcess;
  readonly ended: Promise<unknown>;
  /** Resolves to the first JSON object on standard output with this `event`. Rejects if the daemon exits first. */
  waitForEvent(event: string): Promise<Readonly<Record<string, unknown>>>;
}

/** Creates a Debian system that contains only the essential and required packages. */
async function createSystem(root: string): Promise<CleanSystem> {
  await mkdir(root, { recursive: true });
  await run('bash', [join(import.meta.dirname, 'support/minimal-debian.sh'), root]);
  // All commands share one mount namespace, so its mounts disappear when the last process exits.
  const holding = `mount -t proc proc '${root}/proc' && echo mounted && exec sleep infinity`;
  const holder = spawn('unshare', ['--mount', '--propagation', 'private', 'sh', '-c', holding], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  running.add(holder);
  await once(holder.stdout, 'data');
  const enter = (user: string | undefined, argv: readonly string[]): string[] => [
    `--mount=/proc/${holder.pid}/ns/mnt`,
    'chroot',
    ...(user === undefined ? [] : [`--userspec=${user}`]),
    root,
    ...argv,
  ];
  const env = {
    PATH: '/usr/sbin:/usr/bin:/sbin:/bin',
    LC_ALL: 'C.UTF-8',
    DEBIAN_FRONTEND: 'noninteractive',
    HOME: '/',
    NODE_V8_COVERAGE: '', // otherwise the daemons would leave coverage reports in the system
  };
  const inside = async (user: string | undefined, argv: readonly string[]): Promise<string> =>
    (await run('nsenter', enter(user, argv), { env })).stdout;
  return {
    root,
    read: (path) => readFileSync(join(root, path), 'utf8'),
    async write(path, content) {
      await mkdir(join(root, path, '..'), { recursive: true });
      await writeFile(join(root, path), content);
    },
    async bring(path) {
      await run('cp', [path, join(root, 'var/cache/apt/archives/it.deb')]);
      return '/var/cache/apt/archives/it.deb';
    },
    run: (...argv) => inside(undefined, argv),
    asQuarry: (...argv) => inside('quarry:quarry', argv),
    start(argv) {
      const child = spawn('nsenter', enter('quarry:quarry', argv), { env, stdio: ['ignore', 'pipe', 'pipe'] });
      running.add(child);
      const events: Readonly<Record<string, unknown>>[] = [];
      let errors = '';
      let wake = (): void => {};
      child.stderr.on('data', (text: Buffer) => (errors += text.toString()));
      createInterface(child.stdout).on('line', (line) => {
        if (line.startsWith('{')) events.push(JSON.parse(line) as Readonly<Record<string, unknown>>);
        wake();
      });
      let isOver = false;
      const ended = new Promise((resolve) => {
        child.on('close', (code) => {
          isOver = true;
          wake();
          resolve(code);
        });
      });
      return {
        process: child,
        ended,
        async waitForEvent(event) {
          for (;;) {
            const found = events.find((object) => object.event === event);
            if (found) return found;
            if (isOver) throw new Error(`${argv.join(' ')} exited before it reported ${event}: ${errors}`);
            await new Promise<void>((resolve) => {
              wake = resolve;
            });
          }
        },
      };
    },
    async files() {
      const { stdout } = await run('find', [root, '-xdev', '-printf', '/%P\n'], { maxBuffer: 2 ** 26 });
      return stdout.split('\n').filter((path) => path !== '' && path !== '/var/cache/apt/archives/it.deb');
    },
  };
}
