import type { ImageReads, PackId, PeerId, ReadTurn } from '@quarry/content';
import { abortable } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';
import type { ClaimsDeps, OwnClaim } from './claims-client.ts';
import { openReport } from './sealed-report.ts';

const POLL_MS = 250;
/** A waiter gives up on a reader that has sent no valid report for this time. */
const SILENCE_MS = 7000;
/** Without a trusted tracker, a waiter reads after this time without a valid report, or after `MAX_READERS`. */
const UNTRUSTED_MS = 10_000;
const MAX_READERS = 3;
/**
 * A waiter gives up on an untrusted reader if no bytes of its packs arrive for this time, because a host with the key
 * can report progress that it does not make. Each further reader gets four times as long.
 */
const PACK_MS = 12_000;
const LIMITED_PACK_MS = 75_000;
const MAX_PACK_MS = 600_000;
/** A reader that is slower than this, and slower than an eighth of the limit, gets help from one more host. */
const MIN_BYTES_PER_SECOND = 4_000_000;
const MAX_PACKS = 4096;

/** Follows the readers that the tracker names. Calls `begin` when this caller has the turn. */
export function waitForTurn(
  claim: OwnClaim,
  client: TrackerClient,
  deps: ClaimsDeps,
  { signal, onPack, arrivedBytes }: Parameters<ImageReads['awaitTurn']>[1],
  begin: (isAwaited: boolean) => ReadTurn,
): Promise<ReadTurn> {
  const { clock } = deps;
  const packs = new Set<PackId>();
  const sequences = new Map<PeerId, number>();
  let reader: { peer: PeerId; beganMs: number; heardMs: number; arrivedMs: number } | undefined;
  let [heardMs, seenBytes, readers, lateReaders, connects] = [clock.now(), 0, 0, 0, 0];

  const isLate = ({ peer, beganMs, arrivedMs }: NonNullable<typeof reader>): boolean => {
    if (peer === client.self || client.isTrustedSeeder(peer)) return false;
    const limit = deps.limit();
    const packMs = Math.min(MAX_PACK_MS, (limit ? LIMITED_PACK_MS : PACK_MS) * 4 ** lateReaders);
    const bytesPerMs = Math.min(MIN_BYTES_PER_SECOND, (limit?.bytesPerSecond ?? Infinity) / 8) / 1000;
    // Each pack is larger than the one before, and takes longer.
    if (clock.now() - arrivedMs > Math.max(packMs, (arrivedMs - beganMs) / 2)) return true;
    return clock.now() - beganMs > 4 * packMs + claim.image.imageBytes / bytesPerMs;
  };

  return abortable<ReadTurn>(signal, (resolve) => {
    let cancel = (): void => {};
    const takeTurn = (isAwaited: boolean): void => {
      cancel();
      resolve(begin(isAwaited));
    };
    const poll = (): void => {
      const nowMs = clock.now();
      const isTrusted = client.current()?.isTrusted === true;
      if (isTrusted) [heardMs, readers, connects] = [nowMs, 0, 0];
      if (nowMs - heardMs >= UNTRUSTED_MS || readers > MAX_READERS || deps.isDeleted(claim.image))
        return takeTurn(false);
      if (reader && arrivedBytes() > seenBytes) [reader.arrivedMs, seenBytes] = [nowMs, arrivedBytes()];
      if (reader && client.current() && (nowMs - reader.heardMs > SILENCE_MS || isLate(reader))) {
        if (nowMs - reader.heardMs <= SILENCE_MS) lateReaders += 1;
        claim.send('waiting', { failed: reader.peer });
        reader = undefined;
      }
      cancel = clock.after(POLL_MS, poll);
    };
    claim.listener = {
      onConnect() {
        // The reader needs time to find the new tracker. A tracker that reconnects again and again gains no time.
        if ((connects += 1) === 1) heardMs = clock.now();
        if (reader) reader.heardMs = clock.now();
        claim.send('waiting');
      },
      onNotice({ reader: peer, report: sealed, isAwaited }) {
        if (!peer) return takeTurn(isAwaited);
        const nowMs = clock.now();
        if (peer !== reader?.peer) {
          reader = { peer, beganMs: nowMs, heardMs: nowMs, arrivedMs: nowMs };
          readers += 1;
        }
        const report = openReport(sealed, claim.image, peer);
        if (!report || report.sequence <= (sequences.get(peer) ?? 0)) return;
        sequences.set(peer, report.sequence);
        [reader.heardMs, heardMs, connects] = [nowMs, nowMs, 0];
        for (const pack of peer === client.self ? [] : report.packs) {
          if (packs.has(pack.id) || packs.size >= MAX_PACKS) continue;
          packs.add(pack.id);
          onPack(pack);
        }
      },
    };
    claim.send('waiting');
    poll();
    return () => {
      cancel();
      claim.send('ended');
    };
  });
}
