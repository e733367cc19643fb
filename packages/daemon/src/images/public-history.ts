/**
 * Answers whether an image is or was public, which Glance can no longer tell a tenant once the image is retired. Seeders
 * remember the public images that they have deleted, and hosts ask them with the `was-public` call.
 */
import { join } from 'node:path';
import { publicScope } from '@quarry/content';
import type { ImageCatalog, ImageRecord, ImageRef, PeerId } from '@quarry/content';
import { usableRecords, type Trust } from '@quarry/download';
import type { Network } from '@quarry/network';
import { errorCode, readSaved, setRecent } from '@quarry/runtime';
import type { Abortable, Clock, Lifecycle, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { createSaver } from '../common/state-file.ts';
import { wasPublicAnswer, wasPublicRequest } from './public-history-messages.ts';

const CALL_NAME = 'was-public';
const MAX_MESSAGE_BYTES = 1024;
/** Beyond this number, the images that were retired first are forgotten. */
const MAX_IMAGES = 16_384;

interface HistoryDeps {
  readonly network: Pick<Network, 'handle'>;
  readonly catalog: Pick<ImageCatalog, 'findRecords'>;
  readonly trust: Trust;
  readonly dataDirectory: string;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** Serves `was-public` calls on this seeder. Call the returned function with an image's records before deleting them. */
export async function servePublicHistory(
  { network, catalog, trust, dataDirectory, clock, logger }: HistoryDeps,
  lifecycle: Lifecycle,
): Promise<(image: ImageRef, records: readonly ImageRecord[]) => void> {
  const path = join(dataDirectory, 'retired-images.json');
  const saved = await readSaved(path, fromJson(v.array(v.string())), (details) =>
    logger.warn('the saved list of retired public images was corrupt, so Nova builds the disks that use them', details),
  );
  const retired = new Map(saved?.map((image) => [image, true]));
  const file = { path, what: 'the retired public images', content: () => [...retired.keys()], withinMs: 0 };
  const save = createSaver({ clock, logger }, lifecycle, file);
  const isPublic = (ref: ImageRef, records: readonly ImageRecord[]): boolean =>
    usableRecords(records, trust, { ref }).some(({ dedupScope }) => dedupScope === publicScope);

  network.handle(CALL_NAME, { maxRequestBytes: MAX_MESSAGE_BYTES }, async ({ bytes, signal }) => {
    const { image } = wasPublicRequest.decode(bytes);
    const records = await catalog.findRecords(image, { signal });
    return wasPublicAnswer.encode({ wasPublic: retired.has(image) || isPublic(image, records) });
  });
  return (image, records) => {
    if (!isPublic(image, records)) return;
    setRecent(retired, image, true, MAX_IMAGES);
    save();
  };
}

interface QueryDeps {
  readonly network: Pick<Network, 'call' | 'certificateOf'>;
  readonly swarm: { seedersFor(image: ImageRef): readonly PeerId[] };
  readonly logger: Logger;
}

/** Whether a connected seeder confirms that the image is or was public. Rejects only with the signal's reason. */
export async function askWasPublic(
  { network, swarm, logger }: QueryDeps,
  image: ImageRef,
  { signal }: Abortable,
): Promise<boolean> {
  for (const peer of swarm.seedersFor(image)) {
    if (network.certificateOf(peer)?.role !== 'seeder') continue;
    try {
      const bytes = await network.call(peer, CALL_NAME, wasPublicRequest.encode({ image }), {
        signal,
        maxBytes: MAX_MESSAGE_BYTES,
      });
      if (wasPublicAnswer.decode(bytes).wasPublic) return true;
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('a seeder did not report whether an image was public', { image, peer, code: errorCode(error) });
    }
  }
  return false;
}
