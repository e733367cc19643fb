/**
 * Finds out whether Nova accepts the files that replaced its download.
 *
 * Nova deletes its download after any error, so the disk writer cannot tell a rejection from a failure of this daemon or
 * of Glance. A rejection therefore counts against the host only if the daemon has lived to confirm it, and Nova was told
 * the file's format if it asked.
 */
import { unlessAborted, within, type Clock, type Logger } from '@quarry/runtime';
import type { DiskWriter, PlacedDownload } from '../writer/disk-writer.ts';
import { waitWhile } from '../writer/wait-while.ts';

const POLLING = { minPauseMs: 50, timeoutMs: 15 * 60_000 };
/** How long `refresh` waits for the disk writer. */
const REFRESH_MS = 1000;

export interface Verdicts {
  /** Calls `onVerdict` once Nova is done with the file. If the disk writer cannot tell, the file counts as accepted. */
  follow(download: PlacedDownload, onVerdict: (isAccepted: boolean) => void): void;
  /**
   * Records that Nova has requested the image's metadata, or that the response will describe the file in `_base`.
   * Without the latter, Glance has failed or the image has changed, and Nova cannot accept any file.
   */
  noteMetadata(download: PlacedDownload, stage: 'requested' | 'answered'): void;
  /** Collects the verdicts that are due, for the downloads that `isWanted` selects. Never rejects. */
  refresh(isWanted?: (download: PlacedDownload) => boolean): Promise<void>;
}

interface VerdictDeps {
  readonly writer: Pick<DiskWriter, 'findVerdict' | 'countRejection'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Pending {
  readonly download: PlacedDownload;
  readonly onVerdict: (isAccepted: boolean) => void;
  lacksMetadata: boolean;
  concluded?: Promise<void>;
}

export function createVerdicts({ writer, clock, logger }: VerdictDeps): Verdicts {
  const pending = new Set<Pending>();
  const logFailure = (error: unknown): void =>
    logger.debug('cannot find out whether Nova accepted a base file', { error });

  const conclude = async (entry: Pending, isAccepted: boolean): Promise<void> => {
    if (!isAccepted && !entry.lacksMetadata) await writer.countRejection(entry.download).catch(logFailure);
    pending.delete(entry);
    entry.onVerdict(isAccepted);
  };
  const isPending = async (entry: Pending): Promise<boolean> => {
    const verdict = await writer.findVerdict(entry.download).catch(logFailure);
    if (verdict === 'pending') return true;
    await (entry.concluded ??= conclude(entry, verdict !== 'unused'));
    return false;
  };

  return {
    follow(download, onVerdict) {
      const entry = { download, onVerdict, lacksMetadata: false };
      pending.add(entry);
      waitWhile(clock, () => isPending(entry), POLLING)
        .catch(logFailure)
        .finally(() => pending.delete(entry));
    },
    noteMetadata({ image, request }, stage) {
      for (const entry of pending)
        if (entry.download.image === image && entry.download.request === request)
          entry.lacksMetadata = stage === 'requested';
    },
    async refresh(isWanted = () => true) {
      const wanted = [...pending].filter(({ download }) => isWanted(download));
      if (wanted.length === 0) return;
      const polling = Promise.all(wanted.map(isPending));
      await within(clock, REFRESH_MS, undefined, (options) => unlessAborted(polling, options)).catch(logFailure);
    },
  };
}
