// Checks which Node.js binary runs the development commands, and which one the packages contain.
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { findRuntime, NPM_PACKAGE } from '../tools/package/runtime.ts';

const root = join(import.meta.dirname, '..');
const NPM_NODE = `node_modules/${NPM_PACKAGE}/bin/node`;
const { selectNode } = (await import(join(root, 'tools/select-node.mjs'))) as {
  readonly selectNode: (root: string, system: { path: string; version: string }) => string;
};

/** Creates a temporary directory with these files, which are empty except for Node's license. */
function treeOf(...files: readonly string[]): string {
  const directory = mkdtempSync(join(tmpdir(), 'quarry-node-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  for (const file of files) {
    mkdirSync(dirname(join(directory, file)), { recursive: true });
    writeFileSync(join(directory, file), file === 'LICENSE' ? 'Node.js is licensed for use as follows:' : '');
  }
  return directory;
}

describe.runIf(process.platform === 'linux')('development commands', () => {
  test.for(['26.15.0', '26.16.3', '26.100.1'])("prefer the system's Node %s to the npm copy", (version) => {
    expect(selectNode(treeOf(NPM_NODE), { path: '/system/node', version })).toBe('/system/node');
  });

  test.for(['20.20.2', '24.24.0', '26.9.0', '28.0.0'])('use the npm copy instead of Node %s', (version) => {
    const checkout = treeOf(NPM_NODE);
    expect(selectNode(checkout, { path: '/system/node', version })).toBe(join(checkout, NPM_NODE));
  });

  test('try a newer Node but reject an older one if there is no npm copy', () => {
    expect(selectNode(treeOf(), { path: '/system/node', version: '28.0.0' })).toBe('/system/node');
    expect(() => selectNode(treeOf(), { path: '/system/node', version: '20.20.2' })).toThrow(/requires Node 26\.15/);
  });
});

describe.runIf(process.platform === 'linux')('packages', () => {
  const buildIn = (directory: string, variables = {}) => ({
    execPath: join(directory, 'bin/node'),
    config: { variables },
  });

  test('contain the running Node if it has the layout of an official archive', () => {
    const directory = treeOf('bin/node', 'LICENSE');
    const build = buildIn(directory, { node_shared: false, node_shared_openssl: false });
    expect(findRuntime(treeOf(NPM_NODE), build)).toEqual({ directory, source: 'official' });
  });

  test.for([
    ['a copy from npm', ['LICENSE', 'package.json'], {}],
    ['a build with shared libraries', ['LICENSE'], { node_shared_openssl: true }],
    ['a binary without its license', [], {}],
  ] as const)('do not count %s as official', ([, files, variables]) => {
    const build = buildIn(treeOf('bin/node', ...files), variables);
    expect(findRuntime(treeOf(NPM_NODE), build).source).toBe('npm');
    expect(() => findRuntime(treeOf(), build)).toThrow(/requires an official build/);
  });

  test("do not count a binary next to another program's license as official", () => {
    const directory = treeOf('bin/node');
    writeFileSync(join(directory, 'LICENSE'), 'MIT License');
    expect(findRuntime(treeOf(NPM_NODE), buildIn(directory)).source).toBe('npm');
  });

  test('are not released with the npm copy unless a flag allows it', () => {
    const args = ['--conditions=source', join(root, 'tools/package/release.ts'), join(treeOf(), 'dist')];
    const { status, stderr } = spawnSync(join(root, NPM_NODE), args, { encoding: 'utf8' });
    expect(stderr).toContain('--allow-npm-node');
    expect(status).toBe(1);
  });
});
