/**
 * Runs the Glance stand-in in the origin's network namespace, and prints a line once it is ready. Each line on standard
 * input sets the failure mode for image downloads and is acknowledged with a line of output.
 */
import { link, readFile, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { createEmbeddedGlance, type EmbeddedGlanceOptions, type EmbeddedImage, type GlanceFailure } from '@quarry/rig';
import { systemClock } from '@quarry/runtime';

/** Contents of the JSON file that is passed to the program as its argument. */
export interface GlancePlan extends EmbeddedGlanceOptions {
  readonly address: string;
  readonly port: number;
  readonly images: readonly (EmbeddedImage & { readonly path: string })[];
}

/** A command on the program's standard input. The reply is one line with the number of image bytes sent so far. */
export type GlanceCommand = GlanceFailure | 'count';

async function serve(planFile: string): Promise<void> {
  const plan = JSON.parse(await readFile(planFile, 'utf8')) as GlancePlan;
  for (const { id, path } of plan.images) {
    const stored = join(plan.storeDirectory, id);
    await link(path, stored).catch(() => symlink(path, stored)); // the store may be on another file system
  }
  let sentBytes = 0;
  const onRead = (_id: string, bytes: number): void => void (sentBytes += bytes);
  const glance = createEmbeddedGlance({ clock: systemClock }, { ...plan, onRead });
  glance.server.listen(plan.port, plan.address, 1024, () => console.log('ready'));
  const commands = createInterface({ input: process.stdin });
  commands.on('line', (line) => {
    if (line !== 'count') glance.failing = line as GlanceFailure;
    console.log(String(sentBytes));
  });
  commands.on('close', () => process.exit(0));
}

await serve(process.argv[2] ?? '');
