import type { ImageRef } from '@quarry/content';
import { setRecent, type Clock } from '@quarry/runtime';

/**
 * Tracks which request counts as Nova's download of an image. Nova requests the metadata as soon as it holds the lock
 * on the base file, so the first request claims the image, and concurrent clients receive the ordinary download.
 */
export interface DownloadClaims {
  /** Whether a preparation of the image is running, or another request holds a claim that has not expired. */
  isTaken(image: ImageRef, request: string): boolean;
  /** Claims the image. The claim expires unless the download starts within `timeoutMs`. */
  claim(image: ImageRef, request: string, timeoutMs?: number): void;
  /** Marks the preparation as running. Returns false if the request lost its claim or is already running. */
  start(image: ImageRef, request: string): boolean;
  release(image: ImageRef): void;
}

type Claim =
  { readonly stage: 'waiting'; readonly request: string; readonly expiresAtMs: number } | { readonly stage: 'running' };

const MAX_CLAIMS = 1024;

export function createDownloadClaims(clock: Pick<Clock, 'now'>): DownloadClaims {
  const claims = new Map<ImageRef, Claim>();
  return {
    isTaken(image, request) {
      const claim = claims.get(image);
      if (!claim) return false;
      return claim.stage === 'running' || (claim.request !== request && clock.now() < claim.expiresAtMs);
    },
    claim(image, request, timeoutMs = Infinity) {
      setRecent(claims, image, { stage: 'waiting', request, expiresAtMs: clock.now() + timeoutMs }, MAX_CLAIMS);
    },
    start(image, request) {
      const claim = claims.get(image);
      if (claim?.stage !== 'waiting' || claim.request !== request) return false;
      claims.set(image, { stage: 'running' });
      return true;
    },
    release: (image) => void claims.delete(image),
  };
}
