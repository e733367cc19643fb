// Ensures that every machine installs the same verified packages and runs none of their install scripts.
import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';

interface LockEntry {
  readonly version?: string;
  readonly integrity?: string;
  readonly link?: boolean;
  readonly bin?: Readonly<Record<string, string>>;
  readonly hasInstallScript?: boolean;
  readonly os?: readonly string[];
  readonly cpu?: readonly string[];
  readonly optionalDependencies?: Readonly<Record<string, string>>;
}

const root = resolve(import.meta.dirname, '..');
const read = (file: string): string => readFileSync(join(root, file), 'utf8');
const { packages } = JSON.parse(read('package-lock.json')) as { packages: Readonly<Record<string, LockEntry>> };
const libraries = Object.entries(packages).filter(([path, { link }]) => path.includes('node_modules/') && !link);
const installer = pathToFileURL(join(root, 'tools/install.mjs')).href;

/** Returns the lockfile entry that Node.js resolves for `name` from the package at `path`. */
function lookUp(path: string, name: string): LockEntry | undefined {
  if (path === '') return packages[`node_modules/${name}`];
  const parent = path.slice(0, Math.max(0, path.lastIndexOf('/node_modules/')));
  return packages[`${path}/node_modules/${name}`] ?? lookUp(parent, name);
}

test('every library in package-lock.json has an integrity hash', () => {
  expect(libraries.length).toBeGreaterThan(100);
  expect(libraries.filter(([, { integrity }]) => !integrity?.startsWith('sha512-')).map(([path]) => path)).toEqual([]);
});

test('package-lock.json lists the optional packages for all platforms, as npm ci requires', () => {
  const missing = libraries.flatMap(([path, { optionalDependencies = {} }]) =>
    Object.keys(optionalDependencies).filter((name) => !lookUp(path, name)),
  );
  expect(
    missing,
    'npm omits packages that its mirror does not have. Choose a version that is available for all platforms',
  ).toEqual([]);
});

test.for(['arm64', 'x64'])('every library with a Linux binary also has a macOS binary on %s', (arch) => {
  const librariesFor = (system: string): string[] =>
    libraries
      .filter(([path, { optionalDependencies = {} }]) =>
        Object.keys(optionalDependencies)
          .map((name) => lookUp(path, name))
          .some((entry) => entry?.os?.includes(system) && entry.cpu?.includes(arch)),
      )
      .map(([path]) => path);
  expect(librariesFor('darwin')).toContain('node_modules/esbuild');
  expect(librariesFor('darwin')).toEqual(expect.arrayContaining(librariesFor('linux')));
});

test('the installed packages match package-lock.json, so that commands do not reinstall them on every run', async () => {
  const { isInstalled } = (await import(installer)) as { readonly isInstalled: (root: string) => boolean };
  expect(isInstalled(root), 'run `npm install --ignore-scripts`').toBe(true);
});

test('no library installs a copy of Node.js', () => {
  expect(libraries.filter(([, { bin }]) => bin?.node !== undefined).map(([path]) => path)).toEqual([]);
});

// Install scripts could download binaries that the hashes in package-lock.json do not cover.
test('package.json denies every install script, for those who run npm install themselves', () => {
  const { allowScripts } = JSON.parse(read('package.json'));
  const withScripts = libraries
    .filter(([, entry]) => entry.hasInstallScript)
    .map(([path]) => path.split('node_modules/').at(-1) ?? '');
  expect(withScripts).toContain('koffi');
  expect(withScripts.filter((name) => allowScripts[name] !== false)).toEqual([]);
});

test('the npm package depends on the same native libraries as the workspaces, so each is installed once', () => {
  const { dependencies } = JSON.parse(read('package.json'));
  for (const name of Object.keys(dependencies))
    expect(libraries.filter(([path]) => path.endsWith(`node_modules/${name}`))).toHaveLength(1);
});

test('the installer runs no lifecycle scripts, even if .npmrc and the environment allow them', async () => {
  const project = mkdtempSync(join(tmpdir(), 'quarry-install-'));
  onTestFinished(() => rmSync(project, { recursive: true, force: true }));
  const scripts = { preinstall: 'touch ran', postinstall: 'touch ran', prepare: 'touch ran' };
  writeFileSync(join(project, 'package.json'), JSON.stringify({ scripts }));
  writeFileSync(join(project, 'package-lock.json'), JSON.stringify({ lockfileVersion: 3, packages: { '': {} } }));
  writeFileSync(join(project, '.npmrc'), 'ignore-scripts=false\ndangerously-allow-all-scripts=true\n');
  const env = { PATH: process.env.PATH, HOME: project, npm_config_ignore_scripts: 'false', npm_config_offline: 'true' };
  const install = `await (await import(${JSON.stringify(installer)})).ensureInstalled('.')`;
  const { stderr } = await promisify(execFile)(process.execPath, ['-e', install], { cwd: project, env });
  expect(stderr).toContain('up to date');
  expect(existsSync(join(project, 'ran'))).toBe(false);
});
