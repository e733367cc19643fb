/** Periodically exchanges a test block with a few peers to verify that data transfers work. */
import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { createRequestLimit, SwarmError } from '@quarry/network/messages';
import { backoffMs, within } from '@quarry/runtime';
import type { Abortable, Clock, Logger, Random } from '@quarry/runtime';
import type { Member } from '@quarry/tracker';
import type { ProbeResult, TransferStats, TransferService } from '@quarry/transfer';
import { evaluateProbes, probeGroups } from './data-problems.ts';
import type { DataFinding, Exchange } from './data-problems.ts';
import { hostNames } from './member-names.ts';
import { probeAnswer } from './peer-call-messages.ts';

export interface DataProbes {
  /** The problem found by the last probe round. Undefined if it found none, or if there are no other hosts. */
  finding(): DataFinding | undefined;
  start(): void;
  close(): void;
}

export interface DataProbesDeps {
  readonly network: Pick<Network, 'dial' | 'call' | 'handle'>;
  readonly transfer: Pick<TransferService, 'probe'> & {
    stats(): Pick<TransferStats, 'receivedPlainBytes' | 'receivedStreams' | 'fallbacks'>;
  };
  readonly self: Pick<Member, 'peer' | 'host' | 'zone'>;
  /** Returns the peers that this host is allowed to exchange data with. Called for every incoming probe. */
  readonly hosts: () => readonly Member[];
  /** Whether this daemon is starved of CPU, in which case a probe timeout would not indicate a network problem. */
  readonly isBusy: () => boolean;
  /** Called after each probe round. */
  readonly onFinding: (finding: DataFinding | undefined) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

const TICK_MS = 1000;
/** Mean delay after a probe round in which transfers succeeded in both directions. */
const PAUSE_MS = 60_000;
/** After an unsuccessful probe round, the delay doubles from `firstMs` up to `maxMs`. */
const RETRY = { firstMs: 2000, maxMs: 30_000 };
/**
 * Minimum delay between probe rounds when stalled streams, or fallbacks to the control port, trigger an early round.
 */
const EARLY_MS = 5000;
/** Long enough for a probe to time out on the data port and then fall back to libp2p. */
const CALL_MS = 8000;

export function createDataProbes(deps: DataProbesDeps): DataProbes {
  const { self, transfer, clock, random, logger } = deps;
  const closing = new AbortController();
  const { signal } = closing;
  let finding: DataFinding | undefined;
  let lastGood: PeerId | undefined;
  /**
   * A busy host skips probing. The exception is a host with a known problem, because only a probe can clear the
   * problem.
   */
  const isPaused = (): boolean => !finding && deps.isBusy();

  /** Resolves to true if transfers succeeded in both directions. */
  const runRound = async (): Promise<boolean> => {
    const exchanges: Exchange[] = [];
    const passes = (side: 'received' | 'sent'): boolean => exchanges.some((each) => each[side] === 'ok');
    const before = transfer.stats().receivedPlainBytes;
    const hosts = deps.hosts();
    for (const group of probeGroups(hosts, { zone: self.zone, lastGood }, random)) {
      if (passes('received') && passes('sent')) break;
      if (isPaused()) return false;
      // Three fallbacks prove that the data port is blocked while the control port works. Skip the remaining groups,
      // which would only add load to a seeder's link.
      if (exchanges.filter(usesControlPort).length > 2) break;
      exchanges.push(...(await Promise.all(group.map((member) => exchange(deps, member, { signal })))));
    }
    signal.throwIfAborted();
    lastGood = exchanges.find(({ received }) => received === 'ok')?.member.peer ?? lastGood;
    finding = evaluateProbes(exchanges, () => hostNames([{ ...self, addresses: [] }, ...hosts]));
    // A probe can be lost on a saturated link, so ignore the failure if chunks were received in the meantime.
    if (finding?.problem === 'receives-nothing' && transfer.stats().receivedPlainBytes > before) finding = undefined;
    deps.onFinding(finding);
    return passes('received') && passes('sent');
  };
  const run = async (): Promise<void> => {
    let endedAtMs = -Infinity;
    let pauseMs = 0;
    let failures = 0;
    let last = transfer.stats();
    let fallbacksAtLastRound = last.fallbacks;
    for (;;) {
      await clock.sleep(TICK_MS, { signal });
      const now = transfer.stats();
      const isReceiving = last.receivedStreams > 0 && now.receivedStreams > 0;
      const isStuck = isReceiving && now.receivedPlainBytes === last.receivedPlainBytes;
      const isEarly = !finding && (isStuck || now.fallbacks > fallbacksAtLastRound);
      last = now;
      if (clock.now() - endedAtMs < Math.min(pauseMs, isEarly ? EARLY_MS : Infinity)) continue;
      if (isPaused() || (!finding && deps.hosts().length === 0)) continue;
      const isGood = await runRound().catch((error: unknown) => {
        signal.throwIfAborted();
        logger.warn('cannot probe data transfers to peers; will retry later', { error });
        return false;
      });
      endedAtMs = clock.now();
      fallbacksAtLastRound = now.fallbacks;
      pauseMs = isGood ? PAUSE_MS * (0.5 + random.next()) : backoffMs(failures, RETRY.firstMs, RETRY.maxMs);
      failures = isGood ? 0 : failures + 1;
    }
  };
  return {
    finding: () => finding,
    start() {
      serveProbes(deps);
      run().catch(() => {}); // rejects only on close
    },
    close: () => closing.abort(new SwarmError('SWARM_CLOSED', 'Quarry is stopping')),
  };
}

/**
 * Whether a probe fell back to the control port. A peer's claim that it had to fall back is trusted only if this host
 * successfully received that peer's test block.
 */
function usesControlPort({ received, sent }: Exchange): boolean {
  return received === 'fallback' || (received === 'ok' && sent === 'fallback');
}

async function exchange(deps: DataProbesDeps, member: Member, { signal }: Abortable): Promise<Exchange> {
  const { network, transfer, clock } = deps;
  const requestProbe = async (options: Abortable): Promise<ProbeResult> => {
    await network.dial(member.peer, member.addresses, options);
    const answer = await network.call(member.peer, 'probe', new Uint8Array(), { ...options, maxBytes: 64 });
    return probeAnswer.decode(answer).result;
  };
  const [received, sent] = await Promise.all([
    transfer.probe(member, { signal }),
    // If the peer does not respond, the outgoing direction remains untested.
    within(clock, CALL_MS, signal, requestProbe).catch(() => 'unknown' as const),
  ]);
  return { member, received, sent };
}

/** Handles the `probe` call, which asks this host to request a test block from the caller. */
function serveProbes({ network, transfer, hosts, clock }: DataProbesDeps): void {
  const admits = createRequestLimit(clock, { burst: 4, perSecond: 1 });
  network.handle('probe', { maxRequestBytes: 64 }, async ({ peer, signal }) => {
    const member = admits(peer) ? hosts().find((each) => each.peer === peer) : undefined;
    return probeAnswer.encode({ result: member ? await transfer.probe(member, { signal }) : 'unknown' });
  });
}
