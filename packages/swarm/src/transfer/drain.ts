import type { PackId, PackStore, PeerId } from '@quarry/content';
import { decodeNeedsAnswer, encodeGetNeeds } from '../protocol/get-haves.ts';
import { masksFrom } from '../protocol/piece-set.ts';
import { protocolLimits, protocols } from '../protocol/protocols.ts';
import type { AskEntry } from '../scheduler/fetch-events.ts';
import { createLeaveWatch } from '../scheduler/leave-watch.ts';
import type { LeaveOptions, LeaveVerdict, Sample } from '../scheduler/leave-watch.ts';
import { masksOf, shapeFor } from '../scheduler/piece-masks.ts';
import { within } from '../network/deadlines.ts';
import { isBadMessage } from '../swarm-error.ts';
import type { BaseDeps } from '../scope.ts';
import type { HolderChecks } from './judge-answer.ts';

/** The reasons why a draining seeder cannot stop yet. */
export interface LeaveStatus extends Omit<LeaveVerdict, 'isAskingAnew'> {
  /** Time since the drain began. */
  readonly waitedMs: number;
}

export interface DrainOptions {
  readonly signal?: AbortSignal | undefined;
  /** After this time the drain resolves with `mayLeave` false. Default: no timeout. */
  readonly timeoutMs?: number | undefined;
  /** Called after each round. Must not throw. */
  readonly onProgress?: ((status: LeaveStatus) => void) | undefined;
}

/** Maximum number of nodes per round that must send a sample of the chunks that they claim to have. */
const MAX_SAMPLES = 64;

/** Waits until a seeder may stop. The seeder keeps serving meanwhile. */
export interface Drain {
  run(options: DrainOptions): Promise<LeaveStatus>;
  /** Undefined unless the seeder is draining. */
  status(): LeaveStatus | undefined;
}

export function createDrain(
  deps: BaseDeps & {
    readonly store: PackStore;
    readonly checks: Pick<HolderChecks, 'isHeld'>;
    /** Connected nodes. */
    readonly nodes: () => readonly PeerId[];
    readonly ban: (peer: PeerId, reason: string) => void;
  },
  options: LeaveOptions,
): Drain {
  const { network, store, clock, logger } = deps;
  let status: LeaveStatus | undefined;

  const entriesFrom = (bytes: Uint8Array): AskEntry[] =>
    decodeNeedsAnswer(bytes).flatMap(({ pack, need, have }) => {
      const ours = store.present(pack);
      if (!ours) return [];
      const shape = shapeFor(ours.chunkCount);
      return [{ pack, need: masksFrom(need, shape), have: masksFrom(have, shape) }];
    });
  /** Asks a node what it needs and has. Resolves to undefined if it does not answer. */
  const ask = async (
    node: PeerId,
    packs: readonly PackId[],
    signal: AbortSignal,
  ): Promise<readonly AskEntry[] | undefined> => {
    try {
      const { maxNeedsBytes: maxBytes, maxNeedsPacks } = protocolLimits;
      const request = encodeGetNeeds(packs.slice(0, maxNeedsPacks));
      return entriesFrom(await network.request(node, protocols.needs, request, { signal, maxBytes }));
    } catch (error) {
      if (isBadMessage(error)) deps.ban(node, error.message);
      return undefined;
    }
  };

  return {
    async run({ signal, timeoutMs = Infinity, onProgress }) {
      const startedMs = clock.now();
      const watch = createLeaveWatch(
        {
          ours: (pack) => {
            const present = store.present(pack);
            return present && masksOf(present);
          },
        },
        options,
      );
      const ending = new AbortController();
      const stopped = signal ? AbortSignal.any([ending.signal, signal]) : ending.signal;
      const asking = new Map<PeerId, Promise<void>>();
      const askOnce = (node: PeerId, packs: readonly PackId[]): void => {
        if (asking.has(node)) return; // A second request would delay a busy node further.
        const answered = ask(node, packs, stopped).then((entries) => {
          asking.delete(node);
          if (entries) watch.answered(node, entries);
        });
        asking.set(node, answered);
      };
      const sampling = new Set<PeerId>();
      const sampleOnce = async (sample: Sample): Promise<void> => {
        if (sampling.has(sample.node)) return;
        sampling.add(sample.node);
        if (await deps.checks.isHeld(sample, { signal: stopped })) watch.proven(sample.node);
        sampling.delete(sample.node);
      };
      try {
        for (;;) {
          signal?.throwIfAborted();
          const nodes = deps.nodes();
          const packs = watch.ask(nodes, clock.now());
          for (const node of nodes) askOnce(node, packs);
          const leftMs = startedMs + timeoutMs - clock.now();
          const answers = Promise.all(asking.values());
          await within(clock, Math.min(options.roundMs, leftMs), answers);
          const samples = watch.samples(deps.random).slice(0, MAX_SAMPLES);
          if (samples.length > 0) await within(clock, options.roundMs, Promise.all(samples.map(sampleOnce)));
          signal?.throwIfAborted();
          const { isAskingAnew, ...verdict } = watch.verdict(clock.now());
          status = { ...verdict, waitedMs: clock.now() - startedMs };
          onProgress?.(status);
          logger.debug('asked whether this seeder may leave', { ...status });
          if (status.mayLeave || status.waitedMs >= timeoutMs) return status;
          if (isAskingAnew) continue;
          await clock.sleep(Math.min(options.roundMs, timeoutMs - status.waitedMs), { signal });
        }
      } finally {
        status = undefined;
        ending.abort(new Error('asked enough'));
      }
    },
    status: () => status,
  };
}
