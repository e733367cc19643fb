// Builds the previous release for upgrade tests, from the commit in test/previous-build.txt. `node
// tools/previous-build.ts` prints the path of the resulting .deb.
import { execFile } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { mkdir, mkdtemp, readdir, rename, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';

const root = resolve(import.meta.dirname, '..');
const run = promisify(execFile);

export const previousCommit: string = readFileSync(join(root, 'test/previous-build.txt'), 'utf8').trim();
/** The version that the previous build reports, or '' if this clone lacks its commit. */
export const PREVIOUS_VERSION: string = await git('show', `${previousCommit}:package.json`).then(
  (text) => (JSON.parse(text) as { version: string }).version,
  () => '',
);

/** Returns false in a shallow clone, or in a source tree that is not a git repository. */
export function hasPreviousCommit(): Promise<boolean> {
  return git('cat-file', '-e', `${previousCommit}^{commit}`).then(
    () => true,
    () => false,
  );
}

/** Bundles an earlier build and returns the path of its quarry.mjs, which uses this checkout's native add-ons. */
export async function bundlePrevious(commit: string = previousCommit): Promise<string> {
  return join(await build(commit, 'bundle', 'tools/bundle.ts'), 'quarry.mjs');
}

async function packagePrevious(): Promise<string> {
  const directory = await build(previousCommit, 'deb', 'tools/package/main.ts', ['deb'], ['--fast']);
  return join(directory, (await readdir(directory))[0] ?? '');
}

/** Runs one of the previous release's build scripts and returns its output directory, which is cached. */
async function build(
  commit: string,
  kind: string,
  script: string,
  before: string[] = [],
  after: string[] = [],
): Promise<string> {
  const cached = join(root, 'node_modules/.cache/quarry-previous', `${commit}-${kind}`);
  if (existsSync(cached)) return cached;
  await mkdir(dirname(cached), { recursive: true });
  // Export the sources outside node_modules, because Node.js does not strip types from files under it.
  const [source, output] = [await mkdtemp(join(tmpdir(), 'quarry-previous-')), await mkdtemp(`${cached}-`)];
  try {
    await exportSources(commit, source);
    // A package's files are looked up in the lock file by their real paths, so they cannot be links.
    await (kind === 'deb' ? installLibraries(source) : addLibraries(source));
    const env = { ...process.env, SOURCE_DATE_EPOCH: await git('log', '-1', '--format=%ct', commit) };
    await run(process.execPath, ['--conditions=source', script, ...before, output, ...after], { cwd: source, env });
    await rename(output, cached).catch((error: unknown) => existsSync(cached) || Promise.reject(error));
    return cached;
  } finally {
    for (const directory of [source, output]) await rm(directory, { recursive: true, force: true });
  }
}

async function exportSources(commit: string, source: string): Promise<void> {
  const archive = join(source, 'source.tar');
  await git('archive', '--format=tar', `--output=${archive}`, commit);
  await run('tar', ['-xf', archive, '-C', source]);
}

function manifestIn(directory: string): { version?: string; dependencies?: Record<string, string> } {
  const path = join(directory, 'package.json');
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as object) : {};
}

/**
 * Populates node_modules with the previous build's workspace packages and this checkout's libraries. Falls back to `npm
 * ci` if this checkout has changed or dropped a library that those packages depend on.
 */
async function addLibraries(source: string): Promise<void> {
  const [from, to] = [join(root, 'node_modules'), join(source, 'node_modules')];
  const workspaces = await readdir(join(source, 'packages'));
  const isInstalled = ([name, wanted]: [string, string]): boolean =>
    name.startsWith('@quarry/') || manifestIn(join(from, name)).version === wanted;
  const needed = workspaces.flatMap((name) =>
    Object.entries(manifestIn(join(source, 'packages', name)).dependencies ?? {}),
  );
  if (!needed.every(isInstalled)) return await installLibraries(source);
  await mkdir(join(to, '@quarry'), { recursive: true });
  for (const name of await readdir(from))
    if (name !== '@quarry' && !name.startsWith('.')) await symlink(join(from, name), join(to, name));
  for (const name of workspaces) await symlink(join(source, 'packages', name), join(to, '@quarry', name));
}

async function installLibraries(source: string): Promise<void> {
  await run('npm', ['ci', '--ignore-scripts', '--no-audit'], { cwd: source });
}

async function git(...args: readonly string[]): Promise<string> {
  return (await run('git', ['-c', 'safe.directory=*', ...args], { cwd: root })).stdout.trim();
}

if (import.meta.main) {
  if (!(await hasPreviousCommit()))
    throw new Error(
      `Commit ${previousCommit} of the previous build is missing from this clone. Run "git fetch --unshallow".`,
    );
  process.umask(0o022); // commit a02695764 cannot build its package under a stricter one
  console.log(await packagePrevious());
}
