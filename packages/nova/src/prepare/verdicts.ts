/**
 * Follows each replaced download until Nova has accepted or deleted the file.
 *
 * Nova deletes its download after any error, so the disk writer cannot tell a rejection from a failure of this daemon or
 * of Glance. A rejection therefore counts against the host only if the daemon has lived to confirm it, Nova was told
 * the file's format if it asked, and Nova was not checking a signature, which any tenant can make it do.
 */
import { unlessAborted, within, type Abortable, type Clock, type Logger } from '@quarry/runtime';
import type { DiskWriter, PlacedDownload } from '../writer/disk-writer.ts';
import { waitWhile } from '../writer/wait-while.ts';

const POLLING = { minPauseMs: 50 };
/** How long `refresh` waits for the disk writer. */
const REFRESH_MS = 1000;
/** How long a metadata request waits for the disk writer. After that, a rejection does not count. */
const SIGNATURE_MS = 5000;

export interface Verdicts {
  /** Starts to track a download that is about to be replaced. */
  begin(download: PlacedDownload): TrackedDownload;
  /** Records that Nova has requested the image's metadata. Unless `noteAnswer` follows, Nova cannot accept any file. */
  noteRequest(download: PlacedDownload): void;
  /**
   * Call this before Nova receives the image's metadata. Resolves to whether this download was replaced and has no
   * verdict yet. Never rejects.
   */
  noteAnswer(download: PlacedDownload): Promise<boolean>;
  /** Collects the verdicts that are due, for the downloads that `isWanted` selects. Never rejects. */
  refresh(isWanted?: (download: PlacedDownload) => boolean): Promise<void>;
}

/** Disposing it ends the tracking, unless `follow` was called. */
export interface TrackedDownload extends Disposable {
  /** Whether Nova refuses the image with or without Quarry. See `DiskWriter.isCheckingSignature`. */
  isRefused(): boolean;
  /**
   * Call this once the file is in place. Calls `onVerdict` when Nova is done with it. If the disk writer cannot tell,
   * the file counts as accepted.
   */
  follow(onVerdict: (isAccepted: boolean) => void): void;
}

interface VerdictDeps {
  readonly writer: Pick<DiskWriter, 'findVerdict' | 'countRejection' | 'isCheckingSignature'>;
  readonly clock: Clock;
  readonly logger: Logger;
}

interface Pending {
  readonly download: PlacedDownload;
  onVerdict?: (isAccepted: boolean) => void;
  /** What became of Nova's last metadata request. `unknown` also covers a request that is still unanswered. */
  metadata: 'none' | 'unknown' | 'for-format' | 'for-signature';
  concluded?: Promise<void>;
}

export function createVerdicts({ writer, clock, logger }: VerdictDeps): Verdicts {
  const pending = new Set<Pending>();
  const logFailure = (error: unknown): void =>
    logger.debug('cannot find out whether Nova accepted a base file', { error });
  const find = ({ image, request }: PlacedDownload): Pending | undefined =>
    [...pending].findLast(({ download }) => download.image === image && download.request === request);

  const conclude = async (entry: Pending, isAccepted: boolean): Promise<void> => {
    const isRejected = !isAccepted && (entry.metadata === 'none' || entry.metadata === 'for-format');
    if (isRejected) await writer.countRejection(entry.download).catch(logFailure);
    pending.delete(entry);
    entry.onVerdict?.(isAccepted);
  };
  const isPending = async (entry: Pending): Promise<boolean> => {
    const verdict = await writer.findVerdict(entry.download).catch(logFailure);
    if (verdict === 'pending') return true;
    await (entry.concluded ??= conclude(entry, verdict !== 'unused'));
    return false;
  };

  return {
    begin(download) {
      const entry: Pending = { download, metadata: 'none' };
      pending.add(entry);
      return {
        isRefused: () => entry.metadata === 'for-signature',
        follow(onVerdict) {
          entry.onVerdict = onVerdict;
          waitWhile(clock, () => isPending(entry), POLLING)
            .catch(logFailure)
            .finally(() => pending.delete(entry));
        },
        [Symbol.dispose]() {
          if (!entry.onVerdict) pending.delete(entry);
        },
      };
    },
    noteRequest(download) {
      const entry = find(download);
      if (entry) entry.metadata = 'unknown';
    },
    async noteAnswer(download) {
      const entry = find(download);
      if (!entry) return false;
      const ask = async (options: Abortable): Promise<void> => {
        entry.metadata = (await writer.isCheckingSignature(download, options)) ? 'for-signature' : 'for-format';
      };
      await within(clock, SIGNATURE_MS, undefined, ask).catch(logFailure);
      return entry.onVerdict !== undefined;
    },
    async refresh(isWanted = () => true) {
      const wanted = [...pending].filter(({ download, onVerdict }) => onVerdict && isWanted(download));
      if (wanted.length === 0) return;
      const polling = Promise.all(wanted.map(isPending));
      await within(clock, REFRESH_MS, undefined, (options) => unlessAborted(polling, options)).catch(logFailure);
    },
  };
}
