import type { FinishedPack, PackId, PeerId, ReadTurn } from '@quarry/content';
import type { ClaimsDeps, OwnClaim } from './claims-client.ts';
import { MAX_REPORTED_PACKS } from './claims-messages.ts';
import { sealReport } from './sealed-report.ts';

const REPORT_MS = 1000;
/** A reader that has made no progress for this time leaves its turn to a waiter. */
const MAX_IDLE_MS = 30_000;
/** Additional time for the first bytes, because a busy Glance must not get more readers. */
const FIRST_BYTES_MS = 60_000;
/** A reader keeps its claim for this time after it has published the image, so that waiters find the image first. */
const PUBLISHED_MS = 10_000;

/** Reports the progress of this host's read while other callers wait for it. */
export function beginTurn(claim: OwnClaim, self: PeerId, deps: ClaimsDeps, wasAwaited: boolean): ReadTurn {
  const { clock, store } = deps;
  let [isAwaited, hasEnded, sequence, reportedPacks] = [wasAwaited, false, 0, 0];
  let ids: readonly PackId[] = [];
  /** Infinity while the read waits for the limit. */
  let idleAtMs = Infinity;

  const report = (): void => {
    const packs = ids.slice(-MAX_REPORTED_PACKS).flatMap((id): FinishedPack[] => {
      const access = store.access(id);
      if (!access) return []; // it is still being written
      return [{ id, secret: access.kind === 'secret' ? access.secret : undefined }];
    });
    [sequence, reportedPacks] = [Math.max(sequence + 1, Math.floor(clock.wallMs())), ids.length];
    claim.send('reading', { report: sealReport({ sequence, packs }, claim.image, self, deps.random) });
  };
  const poll = (): void => {
    if (isAwaited && clock.now() > idleAtMs) return end({ isPublished: false });
    if (isAwaited) report();
    cancel = clock.after(REPORT_MS, poll);
  };
  const end: ReadTurn['end'] = ({ isPublished }) => {
    if (hasEnded) return;
    hasEnded = true;
    cancel();
    if (!isPublished) return claim.send('ended');
    report();
    clock.after(PUBLISHED_MS, () => claim.send('ended'));
  };
  let cancel = clock.after(REPORT_MS, poll);
  claim.listener = { onConnect: report, onNotice: (notice) => void (isAwaited = notice.isAwaited) };
  report();
  return {
    progress(packs) {
      idleAtMs = clock.now() + MAX_IDLE_MS + (idleAtMs === Infinity ? FIRST_BYTES_MS : 0);
      ids = packs;
      if (isAwaited && !hasEnded && packs.length > reportedPacks) report();
    },
    isAwaited: () => isAwaited,
    end,
  };
}
