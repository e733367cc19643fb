// Checks which versions of Node.js Quarry starts on, and which builds of it the packages accept.
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { transformSync } from 'esbuild';
import { describe, expect, onTestFinished, test } from 'vitest';
import manifest from '../package.json' with { type: 'json' };
import { findRuntime } from '../tools/package/runtime.ts';
import { describeIf } from './setup/describe-with.ts';
import { pretendNodeVersion } from './setup/pretend-node-version.ts';

const root = join(import.meta.dirname, '..');
const ENTRY_POINTS = ['tools/run.mjs', manifest.bin.quarry];
const NODE_LICENSE = 'Node.js is licensed for use as follows:';

const runNode = (...args: readonly string[]) => spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8' });

describe('the required version', () => {
  test.for(ENTRY_POINTS)('%s prints one line on an older Node.js', (script) => {
    expect(runNode(pretendNodeVersion('25.9.0'), script, '--help')).toMatchObject({
      status: 1,
      stdout: '',
      stderr: `Quarry requires Node.js 26 or later, but ${process.execPath} is version 25.9.0.\n`,
    });
  });

  test.for([...ENTRY_POINTS, 'tools/start.mjs'])('%s uses only syntax that Node.js 12 can parse', (script) => {
    const source = readFileSync(join(root, script), 'utf8');
    expect(transformSync(source, { target: 'node12.22' }).code).toBe(transformSync(source).code);
  });

  test.for([`${manifest.engines.node.replace('>=', '')}.0.0`, '100.0.0'])(
    'npm scripts start on Node.js %s',
    (version) => {
      expect(runNode(pretendNodeVersion(version), 'tools/run.mjs').stderr).toMatch(/^Usage: /);
    },
  );
});

describeIf(process.platform === 'linux' ? [] : ['Linux'], 'packages', () => {
  /** Describes a Node.js whose installation has these files beside `bin`. */
  function installationWith(files: Readonly<Record<string, string>>, variables = {}) {
    const directory = mkdtempDisposableSync(join(tmpdir(), 'quarry-node-'));
    onTestFinished(() => directory.remove());
    const execPath = join(directory.path, 'bin/node');
    mkdirSync(dirname(execPath));
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory.path, name), text);
    return { execPath, config: { variables: { node_shared: false, ...variables } } };
  }

  test.for([
    ['an unpacked archive', { LICENSE: NODE_LICENSE }, NODE_LICENSE, true],
    ['a copy from npm', { LICENSE: NODE_LICENSE, 'package.json': '{}' }, NODE_LICENSE, false],
    ['a binary without a license', {}, undefined, false],
    ["a binary next to another program's license", { LICENSE: 'MIT License' }, undefined, false],
  ] as const)('contain the running Node.js if it is %s', ([, files, license, isOfficial]) => {
    const build = installationWith(files);
    expect(findRuntime(build)).toEqual({ binary: build.execPath, license, isOfficial });
  });

  test.for(['node_shared', 'node_shared_openssl'])('reject a build with %s, which other hosts cannot run', (name) => {
    const build = installationWith({ LICENSE: NODE_LICENSE }, { [name]: true });
    expect(() => findRuntime(build)).toThrow(/needs shared libraries.*official Node.js archive/);
  });

  test('are not released with an unofficial Node.js unless a flag allows it', () => {
    const { execPath, config } = installationWith({});
    const pretend = `Object.defineProperties(process, ${JSON.stringify({ execPath: { value: execPath }, config: { value: config } })})`;
    const preload = `--import=data:text/javascript,${encodeURIComponent(pretend)}`;
    const { status, stderr } = runNode('--conditions=source', preload, 'tools/package/release.ts', dirname(execPath));
    expect(stderr).toMatch(/^Cannot build a release.*--allow-unofficial-node/s);
    expect(status).toBe(1);
  });
});
