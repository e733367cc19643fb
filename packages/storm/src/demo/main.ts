/** Entry point of the demo. It runs only as part of a bundle, whose daemon it starts. */
import { join } from 'node:path';
import { demoCli } from './demo-cli.ts';

await demoCli(process.argv.slice(2), join(import.meta.dirname, '../quarry.mjs'));
