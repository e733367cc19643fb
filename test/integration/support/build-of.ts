import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';

const root = resolve(import.meta.dirname, '../../..');
const run = promisify(execFile);

/** Full name of a commit. Undefined if this is no clone, or if the clone does not contain the commit. */
export async function findCommit(ref: string): Promise<string | undefined> {
  try {
    const { stdout } = await git('rev-parse', '--verify', '--quiet', `${ref}^{commit}`);
    return stdout.trim();
  } catch {
    return undefined;
  }
}

/**
 * Bundles the daemon of this commit with the installed libraries into `directory`. Returns the path of its quarry.mjs.
 */
export async function buildOf(commit: string, directory: string): Promise<string> {
  // Not below node_modules, because Node.js does not strip types there.
  const source = await mkdtemp(join(tmpdir(), 'quarry-build-'));
  try {
    const archive = join(source, 'source.tar');
    await git('archive', '--format=tar', `--output=${archive}`, commit);
    await run('tar', ['-xf', archive, '-C', source]);
    await linkLibraries(source);
    await run(process.execPath, ['--conditions=source', join(source, 'tools/bundle.ts'), directory], { cwd: source });
    return join(directory, 'quarry.mjs');
  } finally {
    await rm(source, { recursive: true, force: true });
  }
}

/**
 * Uses the packages of the old commit, and the installed version of all other libraries.
 * Three packages of libp2p are in the root's devDependencies only for this.
 */
async function linkLibraries(source: string): Promise<void> {
  const [from, to] = [join(root, 'node_modules'), join(source, 'node_modules')];
  await mkdir(join(to, '@quarry'), { recursive: true });
  for (const name of await readdir(from))
    if (name !== '@quarry' && !name.startsWith('.')) await symlink(join(from, name), join(to, name));
  for (const name of await readdir(join(source, 'packages')))
    await symlink(join(source, 'packages', name), join(to, '@quarry', name));
  // The old web console drew charts with it. No test opens that page.
  await mkdir(join(to, 'uplot/dist'), { recursive: true });
  await writeFile(join(to, 'uplot/index.js'), 'export default undefined;');
  await writeFile(join(to, 'uplot/dist/uPlot.min.css'), '');
}

async function git(...words: readonly string[]): Promise<{ readonly stdout: string }> {
  return await run('git', ['-c', 'safe.directory=*', ...words], { cwd: root });
}
