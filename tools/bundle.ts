// Bundles the daemon into a few files in dist/ (`npm run bundle`). Run from source, a node loads about 900 files and
// keeps their source text in memory. With the bundle, an idle node uses half the memory and starts in a third of the
// time.
//
//   dist/quarry.mjs     the executable
//   dist/package.json   declares the version and the module type
//   dist/lib/           the code, with separate files for dynamic imports and worker threads
//   dist/page/          the web console's static files
//
// Native add-ons stay where npm installed them, so dist/ must be next to node_modules/.
//
// For tests and benchmarks, `node tools/bundle.ts DIRECTORY [MODULE=REPLACEMENT ...]` writes the bundle to another
// directory and substitutes modules. Both paths are relative to the repository root. A replacement can import the
// original module as `replaced:MODULE`.
import { chmodSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { build } from 'esbuild';
import { buildPage } from '../packages/console/src/build-page.ts';
import { version } from '../packages/daemon/src/version.ts';
import type { Plugin } from 'esbuild';

const root = join(import.meta.dirname, '..');

const ENTRIES: Readonly<Record<string, string>> = {
  quarry: 'packages/daemon/src/main.ts',
  // Loaded by packages/rig/src/quarry/in-process.ts.
  embedded: 'packages/daemon/src/program/embedded.ts',
  // Started by packages/image/src/threads/compute.ts, which expects these workers in its own directory.
  'compute-worker': 'packages/image/src/threads/compute-worker.ts',
  'hash-worker': 'packages/image/src/threads/hash-worker.ts',
  // Started by packages/cache/src/level-thread.ts.
  'level-worker': 'packages/cache/src/level-worker.ts',
  // Started by packages/transfer/src/transfer-thread.ts.
  'transfer-worker': 'packages/transfer/src/transfer-worker.ts',
  // Started by packages/dedup/src/compact/sandboxed-files.ts.
  'compact-worker': 'packages/dedup/src/compact/compact-worker.ts',
  // Started by packages/runtime/src/http-thread.ts.
  'http-worker': 'packages/runtime/src/http-worker.ts',
  // Started by packages/runtime/src/linux/find-holes.ts.
  'holes-worker': 'packages/runtime/src/linux/holes-worker.ts',
  // Started by packages/runtime/src/linux/sandbox/sandbox-command.ts.
  'sandbox-launcher': 'packages/runtime/src/linux/sandbox/sandbox-launcher.ts',
};

const NATIVE = ['@napi-rs/blake-hash', 'blake3', 'classic-level', 'koffi'];

/**
 * Left out of the bundle: `loadPage` in features/console/summaries.ts needs this module only to build the console page
 * from source, and the bundle ships a prebuilt page.
 */
const FROM_SOURCE_ONLY = ['@quarry/console/build-page'];

/**
 * Avoids a 70 ms startup cost: a static `import` of node:http evaluates all of its exports, and the `WebSocket` export
 * loads Node's built-in undici.
 */
const lazyHttp: Plugin = {
  name: 'lazy exports of node:http',
  setup(bundling) {
    // Skip dynamic imports, because `import()` of the CommonJS shim would expose only a default export.
    bundling.onResolve({ filter: /^(node:)?http$/ }, ({ kind }) =>
      kind === 'dynamic-import' ? undefined : { path: 'http', namespace: 'builtin' },
    );
    bundling.onLoad({ filter: /^http$/, namespace: 'builtin' }, () => ({
      contents: "module.exports = process.getBuiltinModule('node:http');",
    }));
  },
};

/** A module substitution. Both paths are relative to the repository root. */
export interface Replacement {
  readonly module: string;
  readonly substitute: string;
}

/**
 * Empties `directory` and writes the bundle into it. `extraEntries` adds entry points, as a map from output name under
 * lib/ to source path. Returns the bundled source files, relative to the repository root.
 * @throws Error if a module listed in `replacements` is not part of the bundle
 */
export async function makeBundle(
  directory: string,
  extraEntries: Readonly<Record<string, string>> = {},
  replacements: readonly Replacement[] = [],
): Promise<readonly string[]> {
  const used = new Set<string>();
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: Object.entries({ ...ENTRIES, ...extraEntries }).map(([out, path]) => ({ in: path, out })),
    outdir: join(directory, 'lib'),
    bundle: true,
    metafile: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node26',
    conditions: ['source'],
    external: [...NATIVE, ...FROM_SOURCE_ONLY],
    // Minify, because Node keeps source text in memory. Identifiers are preserved so that stack traces stay readable.
    minifyWhitespace: true,
    minifySyntax: true,
    // A single character outside Latin-1 would make V8 store the whole source text at two bytes per character.
    charset: 'ascii',
    legalComments: 'none',
    sourcemap: 'linked',
    sourcesContent: false,
    // Bundled CommonJS libraries need `require` to load Node's built-in modules.
    banner: {
      js: "import{createRequire as createRequireOfBundle}from'node:module';const require=createRequireOfBundle(import.meta.url);",
    },
    logLevel: 'warning',
    plugins: [lazyHttp, ...replacements.map((replacement) => replacing(replacement, used))],
  });
  const unused = replacements.find(({ module }) => !used.has(module));
  if (unused) throw new Error(`cannot replace ${unused.module}: the module is not part of the bundle`);
  const manifest = { name: 'quarry-bundle', version, private: true, type: 'module' };
  writeFileSync(join(directory, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`);
  const start = readFileSync(join(root, 'tools/start.mjs'), 'utf8');
  writeFileSync(
    join(directory, 'quarry.mjs'),
    `#!/usr/bin/env node\n${start}\nstart(new URL('lib/quarry.js', import.meta.url));\n`,
  );
  chmodSync(join(directory, 'quarry.mjs'), 0o755);
  mkdirSync(join(directory, 'page'));
  const page = await buildPage();
  for (const { name, bytes } of page) writeFileSync(join(directory, 'page', name), bytes);
  const inputs = Object.values(metafile.outputs).flatMap((output) => Object.entries(output.inputs));
  return [
    ...inputs.filter(([, { bytesInOutput }]) => bytesInOutput > 0).map(([path]) => path),
    ...page.flatMap(({ sources = [] }) => sources.map((path) => relative(root, path))),
  ];
}

function replacing({ module, substitute }: Replacement, used: Set<string>): Plugin {
  const [path, substitutePath] = [join(root, module), join(root, substitute)];
  return {
    name: `replace ${module}`,
    setup(bundling) {
      bundling.onResolve({ filter: /^replaced:/ }, ({ path: wanted }) =>
        wanted === `replaced:${module}` ? { path } : undefined,
      );
      bundling.onResolve({ filter: /\.ts$/ }, ({ path: wanted, importer, kind }) => {
        if (kind === 'entry-point' || resolve(dirname(importer), wanted) !== path) return undefined;
        used.add(module);
        return { path: substitutePath };
      });
    },
  };
}

export function parseReplacement(arg: string): Replacement {
  const [module, substitute] = arg.split('=');
  if (!module || !substitute)
    throw new TypeError(`invalid argument ${JSON.stringify(arg)}: expected MODULE=REPLACEMENT`);
  return { module, substitute };
}

if (import.meta.main) {
  const [directory = join(root, 'dist'), ...args] = process.argv.slice(2);
  await makeBundle(resolve(directory), {}, args.map(parseReplacement));
  console.log(directory === join(root, 'dist') ? 'dist/quarry.mjs' : join(directory, 'quarry.mjs'));
}
