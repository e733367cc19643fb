/**
 * Carries the cause of a slow unshelve from the plan to the history entry. Nova reads a snapshot's metadata for many
 * reasons, so a note takes effect only if a download follows.
 */
import { isGlanceId, isSuccess, projectOfScope, publicScope } from '@quarry/content';
import type { HistoryEntry, SlowUnshelve, UnshelveExplainer } from '@quarry/download/history';
import type { GlanceCaller, GlanceImage } from '@quarry/gateway';
import { formatBytes, setRecent, type Abortable, type Clock } from '@quarry/runtime';
import { slowBecause } from './causes.ts';

type Snapshot = Pick<GlanceImage, 'ref' | 'dedupScope' | 'baseImage'> & Partial<Pick<GlanceImage, 'name' | 'instance'>>;

interface Outcome {
  /** Nova's request ID. */
  readonly request: string | undefined;
  /**
   * The cause to report if an ordinary download follows. Undefined if that download would not be part of an unshelve.
   */
  readonly slow?: SlowUnshelve | undefined;
  /** Determines `slow` in the background, once this request has started its download. Never rejects. */
  readonly diagnose?: ((caller: GlanceCaller, options: Abortable) => Promise<SlowUnshelve | undefined>) | undefined;
  /** When Nova started waiting, as a timestamp from `Clock.now`. Defaults to now. */
  readonly beganMs?: number;
}

export interface UnshelveNotes extends UnshelveExplainer {
  /** Replaces the note for this snapshot. */
  set(snapshot: Snapshot, outcome: Outcome): void;
  /** Replaces only the cause. Called after a preparation has failed. */
  setCause(snapshot: string, slow: SlowUnshelve): void;
  /** Records that a client requested this image's data. */
  noteDownload(image: string, caller?: GlanceCaller): void;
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
  /** Cancels any running diagnosis. */
  readonly close: () => void;
}

interface Note extends Outcome {
  readonly beganMs: number;
  /** Set while `diagnose` is running. */
  diagnosis?: Promise<void> | undefined;
  readonly snapshot: Snapshot;
  slow: SlowUnshelve | undefined;
  degradation?: SlowUnshelve;
  stage: 'planned' | 'begun' | 'ended';
}

const MAX_IMAGES = 1024;
/** Reasons are truncated, because they can contain text from another host. */
const MAX_REASON_LENGTH = 1000;
/** Nova's request IDs have 40 characters, but any client can send the header. */
const MAX_REQUEST_LENGTH = 64;

export function createUnshelveNotes(clock: Pick<Clock, 'now'>): UnshelveNotes {
  const notes = new Map<string, Note>();
  const storeReadTimes = new Map<string, number>();
  const closing = new AbortController();

  const runDiagnosis = async (note: Note, caller: GlanceCaller): Promise<void> => {
    const slow = await note.diagnose?.(caller, closing);
    note.slow ??= closing.signal.aborted ? undefined : slow;
    note.diagnosis = undefined;
  };

  const noteOf = ({ image, via }: Pick<HistoryEntry, 'image' | 'via'>): Note | undefined => {
    const note = notes.get(image);
    if (!note || note.stage === 'ended') return undefined;
    // This was another client's download.
    if (note.diagnose && note.stage === 'planned') return undefined;
    return ['unshelve', 'gateway', 'base'].includes(via) ? note : undefined;
  };

  const explainPrepared = ({ snapshot, beganMs }: Note, { bytesBySource }: HistoryEntry): string | undefined => {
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
    set(snapshot, { request, slow, diagnose, beganMs = clock.now() }) {
      // Nova can request the metadata several times before a download, and has been waiting since the first request.
      const earlier = notes.get(snapshot.ref);
      const isRepeat = request !== undefined && earlier?.request === request && earlier.stage === 'planned';
      const note = { snapshot, request, slow, diagnose, beganMs: isRepeat ? earlier.beganMs : beganMs };
      setRecent(notes, snapshot.ref, { ...note, stage: 'planned' }, MAX_IMAGES);
    },
    setCause(snapshot, slow) {
      const note = notes.get(snapshot);
      if (note) note.slow = slow;
    },
    noteDownload(image, caller) {
      const note = notes.get(image);
      if (note?.stage !== 'planned') return;
      if (note.diagnose) {
        if (!caller || caller.headers['x-openstack-request-id'] !== note.request) return;
        note.diagnosis = runDiagnosis(note, caller);
      }
      note.stage = 'begun';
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
      return (note?.slow ?? note?.diagnosis) !== undefined && note?.stage !== 'ended';
    },
    requestOf(download) {
      const note = noteOf(download);
      if (!note) return undefined;
      const { name, instance = '', dedupScope, baseImage } = note.snapshot;
      const ids = {
        name,
        instance: isGlanceId(instance) ? instance : undefined,
        project: projectOfScope(dedupScope),
        requestId: note.request?.slice(0, MAX_REQUEST_LENGTH),
      };
      return { beganMs: note.beganMs, baseImage, ids: (note.slow ?? note.diagnose) && ids };
    },
    explain(entry) {
      const note = noteOf(entry);
      // A failed download reports its own error. The note stays open, because the client may retry.
      if (!note || !isSuccess(entry)) return undefined;
      note.stage = 'ended';
      if (entry.via === 'unshelve') {
        const reason = explainPrepared(note, entry);
        const notReady = reason === undefined ? undefined : slowBecause('not-ready', reason);
        // A deleted base image needs no action, so report a read from the Glance store in preference to that cause.
        return note.degradation?.cause === 'base-image'
          ? (notReady ?? note.degradation)
          : (note.degradation ?? notReady);
      }
      return note.diagnosis?.then(() => causeIn(note)) ?? causeIn(note);
    },
    close: () => closing.abort(new Error('the node is stopping')),
  };
}

function causeIn({ slow, snapshot }: Note): SlowUnshelve | undefined {
  const dedupScope = snapshot.dedupScope === publicScope ? undefined : snapshot.dedupScope;
  return slow && { ...slow, reason: slow.reason.slice(0, MAX_REASON_LENGTH), dedupScope };
}
