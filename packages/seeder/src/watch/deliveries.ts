/**
 * When the seeder reads a private image for a host, the image stays in the cache until a host has received it.
 * Otherwise it would have to be read from the Glance store twice.
 */
import { possibleRawImageRef } from '@quarry/content';
import type { ImageRef, Manifest, OriginImage, PackReference } from '@quarry/content';
import { within, type Abortable } from '@quarry/runtime';
import type { Signing, SigningDeps } from '../signing/signing-port.ts';

export interface DeliveriesDeps extends Pick<SigningDeps, 'clock' | 'logger' | 'rawImageBuilder'> {
  readonly signing: Signing;
  /** Whether compute hosts have all chunks in the own packs of this signed image or raw image. */
  readonly isOnHosts: (ref: ImageRef, options: Abortable) => Promise<boolean>;
}

export interface Deliveries {
  /**
   * Protects the image and its raw image from eviction until they are delivered. A download needs only one of the two,
   * whereas a replica needs both.
   */
  begin(image: OriginImage, manifest: Manifest, options: { readonly isReplica: boolean }): void;
  end(ref: ImageRef): void;
  /** Asks the tracker which images have reached the hosts, and releases those. Never rejects. */
  endFinished(): Promise<void>;
  /** Cancels the deliveries, or those of replicas, unless their sizes in Glance add up to less than `bytes`. */
  cancel(bytes: number, options: { readonly isOnlyReplicas: boolean }): void;
}

/**
 * Time limit for a delivery: `ms` plus the time to transfer the image at this rate. The limit is needed because the
 * host may fail, or may cache none of the chunks.
 */
const MAX_DELIVERY_TIME = { ms: 600_000, bytesPerSecond: 2 ** 20 };
const TRACKER_TIMEOUT_MS = 5000;

export function createDeliveries({ signing, rawImageBuilder, isOnHosts, clock, logger }: DeliveriesDeps): Deliveries {
  const running = new Map<ImageRef, PackReference & { readonly imageBytes: number; readonly isReplica: boolean }>();
  const end = (ref: ImageRef): void => {
    running.get(ref)?.release();
    running.delete(ref);
  };
  const endFinished = async (options: Abortable): Promise<void> => {
    for (const [ref, { isReplica }] of running) {
      const rawImage = rawImageBuilder && !rawImageBuilder.findObstacle(ref) ? possibleRawImageRef(ref) : undefined;
      const arrived = await Promise.all([ref, rawImage ?? []].flat().map((form) => isOnHosts(form, options)));
      if (isReplica ? !arrived.includes(false) : arrived.includes(true)) end(ref);
    }
  };
  return {
    begin(image, manifest, { isReplica }) {
      const { ref, imageBytes } = image;
      const reference = signing.retain(ref, manifest, image);
      end(ref);
      const cancel = clock.after(MAX_DELIVERY_TIME.ms + (1000 * imageBytes) / MAX_DELIVERY_TIME.bytesPerSecond, () =>
        end(ref),
      );
      const release = (): void => {
        cancel();
        reference.release();
      };
      running.set(ref, { imageBytes, isReplica, release });
    },
    end,
    endFinished: () =>
      within(clock, TRACKER_TIMEOUT_MS, undefined, endFinished).catch((error: unknown) =>
        logger.debug('failed to check which images the hosts have received', { error }),
      ),
    cancel(bytes, { isOnlyReplicas }) {
      const candidates = [...running].filter(([, { isReplica }]) => isReplica || !isOnlyReplicas);
      if (candidates.reduce((sum, [, { imageBytes }]) => sum + imageBytes, 0) < bytes) return;
      for (const [ref] of candidates) end(ref);
    },
  };
}
