/**
 * Decides which host reads a new image. Each waiter follows the first reader on a machine that has not failed it yet.
 * If there is none, the waiter becomes the next reader. So no waiter can remove a reader for other waiters.
 */
import type { ImageLocator, PeerId } from '@quarry/content';
import type { Session, Tracker } from '../service.ts';
import { claimChannel } from './claims-messages.ts';

interface Claim {
  readonly id: number;
  readonly session: Session;
  readonly locator: ImageLocator;
  readonly failedMachines: Set<string>;
  isReading: boolean;
  /** The reader that a waiter follows. */
  reader?: Claim | undefined;
  report: Uint8Array;
  /** The content of the last notice. */
  sent?: { readonly reader: Claim | undefined; readonly report: Uint8Array; readonly isAwaited: boolean };
}

/** A host with more claims gets its turn at once. */
const MAX_CLAIMS = 256;
/** A waiter that this many machines have failed gets its turn. */
const MAX_FAILURES = 16;
/** Minimum time between two reports that the tracker passes on for one reader. */
const RELAY_MS = 200;
const NO_REPORT: Uint8Array = new Uint8Array(0);

export function serveClaims(tracker: Tracker): void {
  tracker.serve(claimChannel, (context) => {
    const byHost = new Map<PeerId, Map<number, Claim>>();
    const byImage = new Map<ImageLocator, Set<Claim>>();
    const changed = new Set<ImageLocator>();
    const reported = new Set<ImageLocator>();
    let relayAtMs = -Infinity;

    const remove = (claim: Claim): void => {
      claim.isReading = false;
      byHost.get(claim.session.peer)?.delete(claim.id);
      byImage.get(claim.locator)?.delete(claim);
      if (byImage.get(claim.locator)?.size === 0) byImage.delete(claim.locator);
      changed.add(claim.locator);
    };
    const giveUp = (waiter: Claim): void => {
      if (waiter.reader) waiter.failedMachines.add(waiter.reader.session.machine);
      waiter.reader = undefined;
    };
    const assign = (claims: readonly Claim[], mayRelay: boolean): void => {
      const readers = claims.filter((claim) => claim.isReading);
      for (const waiter of claims.filter((claim) => !claim.isReading)) {
        if (waiter.reader?.isReading === false) giveUp(waiter);
        const failed = waiter.failedMachines;
        if (failed.size < MAX_FAILURES) waiter.reader ??= readers.find(({ session }) => !failed.has(session.machine));
        if (waiter.reader || context.isSettling()) continue;
        waiter.isReading = true;
        readers.push(waiter);
      }
      const awaited = new Set(claims.map((claim) => claim.reader));
      for (const claim of claims) {
        const { id, reader, sent } = claim;
        if (!reader && !claim.isReading) {
          changed.add(claim.locator); // waits until the tracker has settled
          continue;
        }
        const [report, isAwaited] = [reader?.report ?? NO_REPORT, awaited.has(claim)];
        if (sent && sent.reader === reader && sent.isAwaited === isAwaited && (sent.report === report || !mayRelay))
          continue;
        claim.sent = { reader, report, isAwaited };
        context.send(claim.session.peer, { id, reader: reader?.session.peer, report, isAwaited });
      }
    };

    return {
      update(session, { id, locator, state, failed, report }) {
        const own = byHost.get(session.peer) ?? new Map<number, Claim>();
        byHost.set(session.peer, own);
        const known = own.get(id);
        if (state === 'ended') return known && remove(known);
        if (!known && own.size >= MAX_CLAIMS) {
          if (state === 'waiting') context.send(session.peer, { id, reader: undefined, report, isAwaited: false });
          return;
        }
        const claim = known ?? { id, session, locator, failedMachines: new Set(), isReading: false, report: NO_REPORT };
        own.set(id, claim);
        byImage.set(claim.locator, (byImage.get(claim.locator) ?? new Set<Claim>()).add(claim));
        (claim.isReading ? reported : changed).add(claim.locator);
        if (state === 'reading' || (failed && failed === claim.reader?.session.peer)) giveUp(claim);
        if (state === 'reading') claim.isReading = true;
        // A copy, because the report shares the memory of a whole message.
        if (report.length > 0) claim.report = Uint8Array.from(report);
      },
      leave({ peer }) {
        for (const claim of byHost.get(peer)?.values() ?? []) remove(claim);
        byHost.delete(peer);
      },
      tick(nowMs) {
        const mayRelay = reported.size > 0 && nowMs >= relayAtMs;
        const locators = new Set([...changed, ...(mayRelay ? reported : [])]);
        changed.clear();
        if (mayRelay) reported.clear();
        if (mayRelay) relayAtMs = nowMs + RELAY_MS;
        for (const locator of locators) assign([...(byImage.get(locator) ?? [])], mayRelay);
      },
    };
  });
}
