/**
 * Carries the cause of a slow unshelve from the plan to the download record. Nova reads a snapshot's metadata for many
 * reasons, so a note takes effect only if a download follows.
 */
import { isSuccess, publicScope } from '@quarry/content';
import type { DownloadRecord, SlowUnshelve } from '@quarry/download/records';
import type { GlanceImage } from '@quarry/gateway';
import { formatBytes, setRecent, type Clock } from '@quarry/runtime';
import { slowBecause } from './causes.ts';

type Snapshot = Pick<GlanceImage, 'ref' | 'dedupScope' | 'baseImage'>;

interface Outcome {
  /** Nova's request ID. */
  readonly request: string | undefined;
  /**
   * The cause to report if an ordinary download follows. Undefined if that download would not be part of an unshelve.
   */
  readonly slow: SlowUnshelve | undefined;
  /** When Nova started waiting, as a timestamp from `Clock.now`. Defaults to now. */
  readonly beganMs?: number;
}

export interface UnshelveNotes {
  /** Replaces the note for this snapshot. */
  set(snapshot: Snapshot, outcome: Outcome): void;
  /** Replaces only the cause. Called after a preparation has failed. */
  setCause(snapshot: string, slow: SlowUnshelve): void;
  /** Records that a client requested this image's data. */
  noteDownload(image: string): void;
  /** Records that a seeder read this image from the Glance store while this host was waiting. */
  noteStoreRead(image: string): void;
  /**
   * Records that the preparation of this snapshot continues in a degraded form: the disk is flat, or Nova has to create
   * it.
   */
  noteDegradation(snapshot: string, slow: SlowUnshelve): void;
  /** Whether this request has already started its download. Nova reads the metadata again after the download. */
  hasBegun(image: string, request: string | undefined): boolean;
  /** Whether a cause is recorded for this image and its download has not finished yet. */
  isOpen(image: string): boolean;
  /** See `DownloadTable.explainUnshelves`. */
  explain(record: DownloadRecord): SlowUnshelve | undefined;
}

interface Note extends Required<Outcome> {
  readonly snapshot: Snapshot;
  slow: SlowUnshelve | undefined;
  degradation?: SlowUnshelve;
  stage: 'planned' | 'begun' | 'ended';
}

const MAX_IMAGES = 1024;
/** Reasons are truncated, because they can contain text from another host. */
const MAX_REASON_LENGTH = 1000;

export function createUnshelveNotes(clock: Pick<Clock, 'now'>): UnshelveNotes {
  const notes = new Map<string, Note>();
  const storeReadTimes = new Map<string, number>();

  const explainPrepared = ({ snapshot, beganMs }: Note, { bytesBySource }: DownloadRecord): string | undefined => {
    const wasRead = (image = ''): boolean => {
      const readAtMs = storeReadTimes.get(image);
      return readAtMs !== undefined && readAtMs >= beganMs;
    };
    if (bytesBySource.origin > 0)
      return `no connected host had all blocks of the snapshot, so ${formatBytes(bytesBySource.origin)} was read from the Glance store`;
    if (wasRead(snapshot.ref))
      return 'no host had a usable replica of the snapshot, so a seeder read it from the Glance store';
    return wasRead(snapshot.baseImage) ? 'a seeder had to read the base image from the Glance store' : undefined;
  };

  return {
    set(snapshot, { request, slow, beganMs = clock.now() }) {
      setRecent(notes, snapshot.ref, { snapshot, request, slow, beganMs, stage: 'planned' }, MAX_IMAGES);
    },
    setCause(snapshot, slow) {
      const note = notes.get(snapshot);
      if (note) note.slow = slow;
    },
    noteDownload(image) {
      const note = notes.get(image);
      if (note?.stage === 'planned') note.stage = 'begun';
    },
    noteStoreRead: (image) => setRecent(storeReadTimes, image, clock.now(), MAX_IMAGES),
    noteDegradation(snapshot, slow) {
      const note = notes.get(snapshot);
      if (note) note.degradation = { ...slow, reason: slow.reason.slice(0, MAX_REASON_LENGTH) };
    },
    hasBegun(image, request) {
      const note = notes.get(image);
      return note !== undefined && note.request === request && note.stage !== 'planned';
    },
    isOpen(image) {
      const note = notes.get(image);
      return note?.slow !== undefined && note.stage !== 'ended';
    },
    explain(record) {
      const note = notes.get(record.image);
      // A failed download reports its own error. The note stays open, because the client may retry.
      if (!note || note.stage === 'ended' || !isSuccess(record)) return undefined;
      if (!['unshelve', 'gateway', 'base'].includes(record.via)) return undefined;
      note.stage = 'ended';
      if (record.via === 'unshelve') {
        const reason = explainPrepared(note, record);
        const notReady = reason === undefined ? undefined : slowBecause('not-ready', reason);
        // A deleted base image needs no action, so report a read from the Glance store in preference to that cause.
        return note.degradation?.cause === 'base-image'
          ? (notReady ?? note.degradation)
          : (note.degradation ?? notReady);
      }
      const { slow, snapshot } = note;
      const dedupScope = snapshot.dedupScope === publicScope ? undefined : snapshot.dedupScope;
      return slow && { ...slow, reason: slow.reason.slice(0, MAX_REASON_LENGTH), dedupScope };
    },
  };
}
