// `npm run demo`: runs the demo from the bundle, which is how compute hosts run Quarry. The bundle also starts in a
// third of the time needed to start from source.
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { makeBundle } from './bundle.ts';

// The bundle is written under node_modules so that it can resolve the native modules.
const cache = join(import.meta.dirname, '../node_modules/.cache');
mkdirSync(cache, { recursive: true });
const directory = mkdtempSync(join(cache, 'quarry-demo-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));
await makeBundle(directory, { demo: 'packages/storm/src/demo/main.ts' });
await import(join(directory, 'lib/demo.js'));
