import { randomUUID } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  nodeCommand,
  SCRIPT_EXTENSION,
  snapshotProperties,
  startProcess,
  within,
  type GlanceFailure,
} from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import { visibilities } from '@quarry/scenario';
import type { Site } from '../site.ts';
import { LoadTestError } from '../load-test-error.ts';
import type { GlanceCommand, GlancePlan } from './glance-process.ts';

/** The Glance stand-in that runs on the origin machine. */
export interface LoadTestGlance {
  /** `http://10.…:9292`, reachable from every host. */
  readonly url: string;
  /** Value for the X-Auth-Token header. */
  readonly token: string;
  /** Sets the failure mode for image downloads. Pass `works` to clear it. */
  setFailing(how: GlanceFailure, options: Abortable): Promise<void>;
  /** Image bytes that Glance has sent to hosts and seeders since startup. */
  sentBytes(options: Abortable): Promise<number>;
  /** Returns the Glance ID of a scenario image, or undefined if the image has not been uploaded yet. */
  id(image: number): string | undefined;
  /**
   * Like `id`, but requires the image to exist.
   * @throws LoadTestError STORM_PART_FAILED if the image has not been uploaded yet
   */
  requireId(image: number): string;
  /** Records the Glance ID of an uploaded image. */
  setId(image: number, id: string): void;
}

const PORT = 9292;
const READY_WITHIN_MS = 60_000;

/**
 * Starts the Glance stand-in with all of the scenario's images, except those that hosts shelve during the storm. It
 * keeps its files under `glance/` in the site's directory and is stopped by the site's lifecycle.
 * @throws LoadTestError STORM_PART_FAILED with the process's last output
 */
export async function startLoadTestGlance(context: Site): Promise<LoadTestGlance> {
  const { storm, images, network, lifecycle, signal } = context;
  const { address, prefix } = network.origin;
  const directory = join(context.directory, 'glance');
  const storeDirectory = join(directory, 'images');
  await mkdir(storeDirectory, { recursive: true });
  const shelvedLater = new Set(storm.shelves.map(({ image }) => image));
  const ids = new Map<number, string>();
  for (const image of images.files.keys()) if (!shelvedLater.has(image)) ids.set(image, randomUUID());
  const visibility = visibilities(storm);
  const plan: GlancePlan = {
    address,
    port: PORT,
    token: randomUUID(),
    storeDirectory,
    readDelayMs: storm.origin.readDelayMs,
    workers: storm.origin.workers,
    images: images.files.flatMap(({ name, path, sizeBytes, sha512, format = 'raw', md5, baseImage }, image) => {
      const id = ids.get(image);
      if (id === undefined) return [];
      const isPublic = visibility[image] === 'public' || images.files.some((file) => file.baseImage === image);
      const file = { path, sizeBytes, sha512, format, ...(md5 !== undefined && { md5 }) };
      const properties = baseImage === undefined ? {} : snapshotProperties(name, ids.get(baseImage));
      return [{ id, name, ...file, properties, visibility: isPublic ? 'public' : 'private' }];
    }),
  };
  const planFile = join(directory, 'plan.json');
  await writeFile(planFile, JSON.stringify(plan), { mode: 0o600 });
  const script = join(import.meta.dirname, `glance-process.${SCRIPT_EXTENSION}`);
  const glance = startProcess('Glance', nodeCommand(script, planFile), { signal, prefix });
  lifecycle.onClose('Glance', () => glance.stop());
  await within(READY_WITHIN_MS, 'Glance was not ready', context, (timeout) =>
    glance.findLine((line) => line === 'ready', timeout),
  );
  let commands = 0;
  const run = (command: GlanceCommand, abortOptions: Abortable): Promise<string> => {
    commands += 1;
    const number = commands;
    glance.write(command);
    return glance.findLine((_, index) => index === number, abortOptions);
  };
  return {
    url: `http://${address}:${PORT}`,
    token: plan.token,
    setFailing: async (how, abortOptions) => void (await run(how, abortOptions)),
    sentBytes: async (abortOptions) => Number(await run('count', abortOptions)),
    id: (image) => ids.get(image),
    requireId(image) {
      const id = ids.get(image);
      if (id !== undefined) return id;
      throw new LoadTestError(
        'STORM_PART_FAILED',
        `image ${storm.images[image]?.name} has not been uploaded to Glance yet`,
      );
    },
    setId: (image, id) => void ids.set(image, id),
  };
}
