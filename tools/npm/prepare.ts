// Builds the npm package's dist/: the daemon's bundle plus the load harness. npm runs this when it packs the project or
// installs it from git, and `npm pack` needs standard output for itself.
//
// An installed package has neither sources nor esbuild, so the modules that compile at run time are replaced with ones
// that use prebuilt files.
import { cpSync, globSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import manifest from '../../package.json' with { type: 'json' };
import { compilePage } from '../../packages/console/src/compile-page.ts';
import { maliciousModules } from '@quarry/rig/daemon-bundle';
import { makeBundle, parseReplacement, type Replacement } from '../bundle.ts';
import { licenseTexts, modulesOf } from '../package/copyright.ts';
import { normalizeModes } from '../package/normalize-modes.ts';
import { root, write } from '../package/stage-files.ts';
import { undoGlobalLink } from './undo-global-link.ts';

const HARNESS: Readonly<Record<string, string>> = {
  demo: 'packages/storm/src/demo/main.ts',
  simulate: 'packages/simulator/src/main.ts',
  storm: 'packages/storm/src/main.ts',
  'glance-process': 'packages/storm/src/glance/glance-process.ts',
  'tracker-process': 'packages/storm/src/methods/tracker-process.ts',
};
const REPLACEMENTS: readonly Replacement[] = [
  { module: 'packages/scenario/src/commands.ts', substitute: 'tools/npm/commands.ts' },
  { module: 'packages/rig/src/quarry/daemon-bundle.ts', substitute: 'tools/npm/daemon-bundle.ts' },
  { module: 'packages/console/src/compile-page.ts', substitute: 'tools/npm/compile-page.ts' },
];
const REPORT_PAGE = 'report-main.tsx';

undoGlobalLink(root);
const dist = join(root, 'dist');
const sources = await makeBundle(dist, HARNESS, REPLACEMENTS);
await makeBundle(join(dist, 'malicious'), {}, maliciousModules.map(parseReplacement));
for (const { name, bytes } of await compilePage(REPORT_PAGE)) write(join(dist, 'compiled', REPORT_PAGE, name), bytes);
cpSync(join(root, 'packages/scenario/scenarios'), join(dist, 'scenarios'), { recursive: true });
cpSync(join(root, 'packages/storm/src/month/shifted-machine.ts'), join(dist, 'lib/shifted-machine.ts'));
for (const map of globSync('**/*.map', { cwd: dist })) rmSync(join(dist, map));
write(join(dist, 'modules.LICENSES'), licenseTexts(modulesOf(root, sources)));
// npm copies each file's mode into the tarball, and always adds the last three to those that package.json lists.
const packed = [...manifest.files, ...Object.values(manifest.bin), 'package.json', 'README.md', 'LICENSE'];
for (const path of globSync(packed, { cwd: root })) normalizeModes(join(root, path));
