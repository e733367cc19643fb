import type { ImageRef } from '@quarry/content';
import type { GlanceImage } from '@quarry/gateway';
import { errorCode, messageOf, setRecent } from '@quarry/runtime';
import { createRecentFailures } from '../recent-failures.ts';
import { ObstacleError, slowBecause } from '../slow/causes.ts';
import type { PreparerDeps, PreparerObserver } from './preparer-deps.ts';

/**
 * Logs and counts the cases in which Quarry declines to prepare a file, so that Nova falls back to the ordinary
 * download.
 */
export interface Declines {
  /** Logs the reason without counting it, because the client may not be Nova. */
  explain(image: GlanceImage, reason: unknown): undefined;
  base(image: GlanceImage, reason: unknown): undefined;
  /** Logs and counts a declined disk, at most once per hour for each snapshot. */
  disk(snapshot: GlanceImage, reason: unknown): undefined;
  /**
   * Throws if a disk for this snapshot was declined within the last hour, except for a cache miss. Nova requests the
   * metadata several times, so the same `request` receives the original reason, and any other one an ObstacleError.
   */
  refuseRepeat(snapshot: ImageRef, request: string | undefined): void;
}

/** Maximum number of log lines to remember. */
const MAX_LINES = 1024;
/** The same reason is logged for an image at most once in this interval. */
const LOG_AGAIN_MS = 60_000;

type DeclinesDeps = Pick<PreparerDeps, 'clock' | 'logger'> & { readonly observer: Pick<PreparerObserver, 'declined'> };

export function createDeclines({ clock, logger, observer }: DeclinesDeps): Declines {
  const logged = new Map<string, number>();
  const disks = createRecentFailures(clock);
  const reasons = new Map<ImageRef, unknown>();
  const lastAttempts = new Map<ImageRef, string | undefined>();
  const isRefused = (image: ImageRef): boolean => disks.has(image) && !isMiss(reasons.get(image));
  const explain: Declines['explain'] = ({ ref: image }, reason) => {
    const message = `not providing a base file, so this image is downloaded as usual: ${messageOf(reason)}`;
    const quietUntilMs = logged.get(image + message);
    if (quietUntilMs !== undefined && clock.now() < quietUntilMs) return;
    setRecent(logged, image + message, clock.now() + LOG_AGAIN_MS, MAX_LINES);
    logger[levelOf(reason)](message, { image });
  };
  return {
    explain,
    base(image, reason) {
      observer.declined('base');
      explain(image, reason);
    },
    disk({ ref: image, instance }, reason) {
      if (isRefused(image) || (disks.has(image) && isMiss(reason))) return;
      disks.add(image);
      setRecent(reasons, image, reason, MAX_LINES);
      observer.declined('disk');
      logger[levelOf(reason)](`not preparing a disk, so Nova downloads the whole snapshot: ${messageOf(reason)}`, {
        image,
        instance,
      });
    },
    refuseRepeat(snapshot, request) {
      if (!isRefused(snapshot)) return setRecent(lastAttempts, snapshot, request, MAX_LINES);
      if (lastAttempts.get(snapshot) === request) throw reasons.get(snapshot);
      const reason = `an attempt to prepare this snapshot failed within the last hour: ${messageOf(reasons.get(snapshot))}`;
      throw new ObstacleError(slowBecause('earlier-failure', reason));
    },
  };
}

function isMiss(reason: unknown): boolean {
  return errorCode(reason) === 'SWARM_CACHE_MISS';
}

function levelOf(reason: unknown): 'warn' | 'info' {
  const code = errorCode(reason);
  return code === 'WRITER_NO_DOWNLOAD' || code === 'WRITER_FAILED' || code === 'WRITER_DISK_FULL' ? 'warn' : 'info';
}
