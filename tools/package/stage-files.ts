/** Stages the files for the deb and the rpm: the bundle, Node.js, systemd units, configuration, man pages and docs. */
import { execFileSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { gzipSync } from 'node:zlib';
import { daemonEnvironment } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';
import { createTerminal } from '../../packages/daemon/src/cli/terminal.ts';
import { completionScripts } from '../../packages/daemon/src/program/completion.ts';
import { createProgram } from '../../packages/daemon/src/program/run-cli.ts';
import { version as releaseVersion } from '../../packages/daemon/src/version.ts';
import { makeBundle } from '../bundle.ts';
import { copyright, licenseTexts, modulesOf } from './copyright.ts';
import { manPages } from './man-page.ts';
import { findRuntime, type Runtime } from './runtime.ts';
import { sbom, SBOM_PATH } from './sbom.ts';

export const root: string = resolve(import.meta.dirname, '../..');
/** Modules that are not bundled because they contain or load native code. */
const NATIVE = ['@napi-rs/blake-hash', 'blake3', 'classic-level', 'koffi'];
/** Example files to install in /usr/share/doc/quarry/examples for operators to copy, relative to deploy/. */
const EXAMPLES = ['examples', 'prometheus/alerts.yml', 'prometheus/scrape.yml', 'grafana/quarry.json'];

/** Where each shell looks for the completions of packaged programs, relative to /usr/share. */
const COMPLETIONS = {
  bash: 'bash-completion/completions/quarry',
  zsh: 'zsh/vendor-completions/_quarry',
  fish: 'fish/vendor_completions.d/quarry.fish',
};

/**
 * Runs the code in lib.current, which the post-install script links to a copy of lib (see control-files.ts). Node.js
 * resolves the symlink only once, so a running daemon keeps using its own copy.
 */
const LAUNCHER = `const hasCopy = process.getBuiltinModule('node:fs').existsSync(new URL('lib.current', import.meta.url));
await import(hasCopy ? './lib.current/quarry.js' : './lib/quarry.js');
`;

const MISSING_NODE_LICENSE = `This trial package was built with a Node.js binary that had no license file, so do not redistribute it.
The license is the file LICENSE in the official archive of Node.js ${process.version}.
`;

export interface StagedFiles {
  /** Root of the staged file tree. */
  readonly directory: string;
  /** Ends with the commit time, so that package managers treat a later commit as a newer version. */
  readonly version: string;
  readonly date: Date;
  /** Includes SOURCE_DATE_EPOCH, so that tools that honor it produce reproducible builds. */
  readonly environment: NodeJS.ProcessEnv;
}

/**
 * Stages the files in a temporary directory, calls `use`, and then deletes the directory. Requires strip (binutils).
 * @throws the same errors as `findRuntime`
 */
export async function withStagedFiles<T>(use: (staged: StagedFiles) => T): Promise<T> {
  const runtime = findRuntime();
  const epoch = process.env.SOURCE_DATE_EPOCH ?? git('log', '-1', '--format=%ct');
  const date = new Date(Number(epoch) * 1000);
  const version = versionAt(date);
  using stage = mkdtempDisposableSync(join(tmpdir(), 'quarry-package-'));
  await stageFiles(stage.path, runtime, date, version);
  return use({ directory: stage.path, version, date, environment: { ...process.env, SOURCE_DATE_EPOCH: epoch } });
}

/** Appends the commit time to the version, because apt upgrades by version only and many commits share a release. */
function versionAt(date: Date): string {
  return `${releaseVersion}+${date.toISOString().slice(0, 19).replaceAll(/\D/g, '')}`;
}

async function stageFiles(stage: string, runtime: Runtime, date: Date, version: string): Promise<void> {
  const home = join(stage, 'usr/lib/quarry');
  const sources = await makeBundle(home);
  // The daemon reports this version to other cluster members and in `quarry doctor`.
  const manifest = readJson(join(home, 'package.json')) as Readonly<Record<string, unknown>>;
  write(join(home, 'package.json'), `${JSON.stringify({ ...manifest, version }, undefined, 2)}\n`);
  for (const file of filesBelow(home)) if (file.endsWith('.map')) rmSync(join(home, file));
  // These scripts need no shebang, because /usr/bin/quarry runs them with the packaged Node.js.
  write(join(home, 'quarry.mjs'), LAUNCHER);
  write(join(home, 'lib/quarry.js'), readText(join(home, 'lib/quarry.js')).replace(/^#!.*\n/, ''));
  for (const file of filesBelow(home).filter((name) => name.endsWith('.js'))) dropMapLine(join(home, file));
  for (const path of nativeModules()) copyModule(path, join(home, path));
  copyStripped(runtime.binary, join(home, 'bin/node'), 0o755);

  const environment = Object.entries(daemonEnvironment)
    .map(([name, value]) => `export ${name}=${value}`)
    .join('\n');
  write(
    join(stage, 'usr/bin/quarry'),
    `#!/bin/sh\n${environment}\nexec /usr/lib/quarry/bin/node /usr/lib/quarry/quarry.mjs "$@"\n`,
    0o755,
  );
  for (const unit of readdirSync(join(root, 'deploy/systemd')).filter((name) =>
    /[.](service|slice|socket|timer)$/.test(name),
  ))
    write(join(stage, 'usr/lib/systemd/system', unit), packagedUnit(readText(join(root, 'deploy/systemd', unit))));
  write(join(stage, 'usr/lib/sysusers.d/quarry.conf'), readText(join(root, 'deploy/systemd/quarry.sysusers')));
  write(join(stage, 'usr/lib/tmpfiles.d/quarry.conf'), readText(join(root, 'deploy/systemd/quarry.tmpfiles')));
  for (const name of ['quarry.toml', 'seeder.toml'])
    write(join(stage, 'etc/quarry', name), readText(join(root, 'deploy', name)));

  const doc = join(stage, 'usr/share/doc/quarry');
  const program = createProgram({
    clock: systemClock,
    signal: new AbortController().signal,
    extendShutdownTimeout: () => {},
    terminal: () => createTerminal({ out: process.stdout, err: process.stderr }, systemClock, { isJson: false }),
  });
  for (const [name, page] of manPages(program, date.toISOString().slice(0, 10)))
    zip(join(stage, 'usr/share/man/man1', `${name}.1.gz`), page);
  for (const [shell, path] of Object.entries(COMPLETIONS))
    write(join(stage, 'usr/share', path), completionScripts[shell]?.(program) ?? '');
  zip(join(doc, 'NEWS.md.gz'), readText(join(root, 'CHANGELOG.md')));
  const modules = modulesOf(root, [...sources, ...nativeModules()]);
  const binaries = filesBelow(stage).filter((file) => /(\/bin\/node|[.]node|[.]wasm)$/.test(file));
  write(join(stage, SBOM_PATH), sbom({ stage, version, date, runtime, modules, binaries }));
  write(join(doc, 'copyright'), copyright(modules));
  zip(join(doc, 'node.LICENSE.gz'), runtime.license ?? MISSING_NODE_LICENSE);
  zip(
    join(doc, 'modules.LICENSES.gz'),
    `${licenseTexts(modules)}\n==== Apache-2.0\n\n${readText(join(root, 'LICENSE'))}`,
  );
  for (const page of filesBelow(join(root, 'docs')).filter((name) => name.endsWith('.md')))
    zip(join(doc, `${page}.gz`), readText(join(root, 'docs', page)));
  for (const name of EXAMPLES.flatMap((path) => filesOf(join(root, 'deploy'), path)))
    write(join(doc, 'examples', name.replace(/^examples\//, '')), readText(join(root, 'deploy', name)));
}

/** Returns the native modules for this platform and their runtime dependencies, relative to the repository root. */
function nativeModules(): readonly string[] {
  const found = new Set<string>();
  const visit = (path: string): void => {
    if (found.has(path) || !existsSync(join(root, path))) return;
    found.add(path);
    const { dependencies = {}, optionalDependencies = {} } = readJson(join(root, path, 'package.json')) as {
      readonly dependencies?: Readonly<Record<string, string>>;
      readonly optionalDependencies?: Readonly<Record<string, string>>;
    };
    for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
      const nested = join(path, 'node_modules', name);
      visit(existsSync(join(root, nested)) ? nested : join('node_modules', name));
    }
  };
  for (const name of NATIVE) {
    const path = join('node_modules', name);
    if (!existsSync(join(root, path))) throw new Error(`${path} is missing. Run "npm dedupe", and build again.`);
    visit(path);
  }
  return [...found].filter((path) => !/\/(napi-macros)$/.test(path)).sort();
}

/** Copies a module's runtime files, omitting native sources, types, tests and builds for other platforms. */
function copyModule(path: string, to: string): void {
  const from = join(root, path);
  for (const file of filesBelow(from)) {
    if (file.startsWith('node_modules/') || /(^|\/)(deps|test|tests|\.github)\/|^musl_/.test(file)) continue;
    // koffi keeps its loader scripts under src/, which is skipped for other modules.
    const isLoader = /^(package[.]json|(src\/koffi\/)?index[.]cjs|src\/koffi\/src\/\w+[.]cjs)$/.test(file);
    if (path.endsWith('/koffi') ? !isLoader : /(^|\/)src\//.test(file)) continue;
    if (/[.]test[.]js$|^(bin|optional|build-test|benchmark)[.]js$|^dist\/(browser|build)\//.test(file)) continue;
    if (/[.](ts|map|md|markdown|gyp|gypi|c|cc|h|patch|yml)$|(^|\/)(LICEN[CS]E|CHANGELOG|\.[^/]+)$/i.test(file))
      continue;
    const prebuild = /(?:^|\/)prebuilds\/([^/]+)\/(.*)/.exec(file);
    if (prebuild && (prebuild[1] !== `linux-${process.arch}` || prebuild[2]?.includes('musl'))) continue;
    const target = join(to, file);
    if (file.endsWith('.node')) copyStripped(join(from, file), target, 0o644);
    else write(target, readFileSync(join(from, file)));
  }
}

function copyStripped(from: string, to: string, mode: number): void {
  mkdirSync(dirname(to), { recursive: true });
  execFileSync('strip', ['--strip-unneeded', '--remove-section=.comment', '--remove-section=.note', '-o', to, from]);
  chmodSync(to, mode);
}

/** Adapts a systemd unit to the package layout. The units in the repository assume a checkout in /opt/quarry and the host's Node.js. */
function packagedUnit(text: string): string {
  return text
    .replaceAll(/\bnode(?=( --\S+)* \/opt\/quarry\/)/g, '/usr/lib/quarry/bin/node')
    .replaceAll('/opt/quarry/dist/quarry.mjs', '/usr/lib/quarry/quarry.mjs')
    .replaceAll('file:/opt/quarry/README.md', 'man:quarry(1)')
    .replaceAll(/file:\/opt\/quarry\/docs\/(\S+)/g, 'file:/usr/share/doc/quarry/$1.gz')
    .replace('# made with `npm run bundle`; the', '# The');
}

function dropMapLine(path: string): void {
  write(path, readText(path).replace(/\n\/\/# sourceMappingURL=\S+\s*$/, '\n'));
}

/** Recursively lists all non-directory entries as relative paths, sorted so that the order is deterministic. */
export function filesBelow(directory: string): readonly string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory())
    .map((entry) => relative(directory, join(entry.parentPath, entry.name)))
    .sort();
}

/** Returns `path` itself if it is a file, or all files under it if it is a directory. */
function filesOf(from: string, path: string): readonly string[] {
  return statSync(join(from, path)).isDirectory()
    ? filesBelow(join(from, path)).map((file) => join(path, file))
    : [path];
}

export function write(path: string, content: string | Uint8Array, mode = 0o644): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  writeFileSync(path, content);
  chmodSync(path, mode);
}

export function zip(path: string, text: string): void {
  write(path, gzipSync(text, { level: 9 }));
}

export function readText(path: string): string {
  return readFileSync(path, 'utf8');
}

function readJson(path: string): unknown {
  return JSON.parse(readText(path));
}

function git(...args: readonly string[]): string {
  return execFileSync('git', ['-c', 'safe.directory=*', ...args], { cwd: root, encoding: 'utf8' }).trim();
}
