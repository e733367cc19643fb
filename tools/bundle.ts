// Bundles the daemon into a few files in dist/ (`npm run bundle`). From source a node loads about 900 files and keeps
// the text of each; bundled, an idle node takes half the memory and starts in a third of the time.
//
//   dist/quarry.mjs     the program
//   dist/package.json   the version, and that these files are modules
//   dist/lib/           the code; dynamic imports and worker threads have files of their own
//   dist/page/          the console, as a browser gets it
//
// Native add-ons stay where npm installed them, so dist/ must lie beside node_modules/.
//
// For tests and measurements, `node tools/bundle.ts DIRECTORY [MODULE=REPLACEMENT …]` writes the bundle elsewhere and
// replaces modules, named by paths from the root. A replacement may import the original as `replaced:MODULE`.
import { chmodSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { build } from 'esbuild';
import { buildPage } from '../packages/console/src/build-page.ts';
import { version } from '../packages/daemon/src/version.ts';
import type { Plugin } from 'esbuild';

const root = join(import.meta.dirname, '..');

const ENTRIES: Readonly<Record<string, string>> = {
  quarry: 'packages/daemon/src/main.ts',
  // started by packages/image/src/threads/compute.ts, which looks for them beside itself
  'compute-worker': 'packages/image/src/threads/compute-worker.ts',
  'hash-worker': 'packages/image/src/threads/hash-worker.ts',
  // started by packages/transfer/src/transfer-thread.ts
  'transfer-worker': 'packages/transfer/src/transfer-worker.ts',
  // started by packages/dedup/src/compact/sandboxed-files.ts
  'compact-worker': 'packages/dedup/src/compact/compact-worker.ts',
  // started by packages/runtime/src/linux/sandbox/sandbox-command.ts
  'sandbox-launcher': 'packages/runtime/src/linux/sandbox/sandbox-launcher.ts',
};

const NATIVE = ['@napi-rs/blake-hash', 'blake3', 'classic-level', 'koffi'];

/** Replaces the call of `loadPage` in features/console/summaries.ts that builds the page from its sources. */
const FROM_SOURCE_ONLY = ['@quarry/console/build-page'];

/** An `import` of node:http reads all its exports, and `WebSocket` then loads Node's own undici: 70 ms for each start. */
const lazyHttp: Plugin = {
  name: 'lazy exports of node:http',
  setup(bundling) {
    // `import()` of the replacement would have only a default export.
    bundling.onResolve({ filter: /^(node:)?http$/ }, ({ kind }) =>
      kind === 'dynamic-import' ? undefined : { path: 'http', namespace: 'builtin' },
    );
    bundling.onLoad({ filter: /^http$/, namespace: 'builtin' }, () => ({
      contents: "module.exports = process.getBuiltinModule('node:http');",
    }));
  },
};

/** Both are paths from the root. */
export interface Replacement {
  readonly module: string;
  readonly instead: string;
}

/**
 * Empties `directory` and writes the bundle there. More entry points can be added, by name below lib/ and path. Rejects
 * if a module that is to be replaced is not in the bundle. Returns its source files, as paths from the root.
 */
export async function makeBundle(
  directory: string,
  further: Readonly<Record<string, string>> = {},
  replacements: readonly Replacement[] = [],
): Promise<readonly string[]> {
  const used = new Set<string>();
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: Object.entries({ ...ENTRIES, ...further }).map(([out, path]) => ({ in: path, out })),
    outdir: join(directory, 'lib'),
    bundle: true,
    metafile: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node24',
    conditions: ['source'],
    external: [...NATIVE, ...FROM_SOURCE_ONLY],
    // Node keeps the text of what it runs. Names stay, so that a stack trace can be read as it is.
    minifyWhitespace: true,
    minifySyntax: true,
    // With one character beyond Latin-1 in it, the text would take two bytes for each.
    charset: 'ascii',
    legalComments: 'none',
    sourcemap: 'linked',
    sourcesContent: false,
    // for the CommonJS among the libraries, which asks for Node's modules with `require`
    banner: {
      js: "import{createRequire as createRequireOfBundle}from'node:module';const require=createRequireOfBundle(import.meta.url);",
    },
    logLevel: 'warning',
    plugins: [lazyHttp, ...replacements.map((replacement) => replacing(replacement, used))],
  });
  const unused = replacements.find(({ module }) => !used.has(module));
  if (unused) throw new Error(`${unused.module} is not in the bundle, so nothing can stand instead of it`);
  const manifest = { name: 'quarry-bundle', version, private: true, type: 'module' };
  writeFileSync(join(directory, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`);
  writeFileSync(join(directory, 'quarry.mjs'), "#!/usr/bin/env node\nimport './lib/quarry.js';\n");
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

function replacing({ module, instead }: Replacement, used: Set<string>): Plugin {
  const [path, insteadPath] = [join(root, module), join(root, instead)];
  return {
    name: `instead of ${module}`,
    setup(bundling) {
      bundling.onResolve({ filter: /^replaced:/ }, ({ path: wanted }) =>
        wanted === `replaced:${module}` ? { path } : undefined,
      );
      bundling.onResolve({ filter: /\.ts$/ }, ({ path: wanted, importer, kind }) => {
        if (kind === 'entry-point' || resolve(dirname(importer), wanted) !== path) return undefined;
        used.add(module);
        return { path: insteadPath };
      });
    },
  };
}

function parseReplacement(word: string): Replacement {
  const [module, instead] = word.split('=');
  if (!module || !instead) throw new TypeError(`${JSON.stringify(word)} does not read MODULE=INSTEAD`);
  return { module, instead };
}

if (import.meta.main) {
  const [directory = join(root, 'dist'), ...words] = process.argv.slice(2);
  await makeBundle(resolve(directory), {}, words.map(parseReplacement));
  console.log(directory === join(root, 'dist') ? 'dist/quarry.mjs' : join(directory, 'quarry.mjs'));
}
