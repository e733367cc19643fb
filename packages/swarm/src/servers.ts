import type { PackId, PeerId } from '@quarry/content';
import { createBufferBank } from '@quarry/runtime';
import type { BufferBank } from '@quarry/runtime';
import type { SwarmOptions } from './options.ts';
import type { SwarmDeps } from './quarry-swarm.ts';
import type { LedgerStatus } from './scheduler/ledger-events.ts';
import { MAX_LONG_ANSWERS } from './scheduler/ledger-state.ts';
import type { LinkPace } from './scheduler/link-pace.ts';
import { createSeederLedger } from './scheduler/seeder-ledger.ts';
import { createSenderSlots } from './scheduler/sender-slots.ts';
import type { SenderSlots } from './scheduler/sender-slots.ts';
import type { Fetcher } from './transfer/fetcher.ts';
import type { HolderChecks } from './transfer/judge-answer.ts';
import type { OriginBudgetKeeper } from './budget/origin-budget-keeper.ts';
import { createPackGate, servePieces } from './transfer/serve-pieces.ts';
import { createDescriptorCache } from './transfer/read-for-sending.ts';
import { serveAsks } from './transfer/serve-asks.ts';
import type { AskServer } from './transfer/serve-asks.ts';
import { serveBlobs, serveNeeds } from './transfer/serve-lookups.ts';
import type { TrafficCounts } from './transfer/accounts.ts';
import { createUploadPacer } from './transfer/pacing.ts';
import type { UploadPacer } from './transfer/pacing.ts';
import type { ManifestRights } from './images/tickets.ts';

/** Answers requests of other nodes for manifests, descriptors and pieces. */
export interface Servers {
  start(parts: ServedParts): void;
  stop(): void;
  peerLost(peer: PeerId): void;
  /** A paused seeder gives no new pieces. */
  setPaused(isPaused: boolean): void;
  /** Undefined for a node that is no seeder. */
  seeding(): LedgerStatus | undefined;
  readonly pacer: UploadPacer;
  readonly slots: SenderSlots;
  readonly buffers: BufferBank;
}

export interface ServedParts {
  readonly rights: ManifestRights;
  readonly fetcher: Fetcher;
  readonly checks: HolderChecks;
  readonly isConnected: (peer: PeerId) => boolean;
  readonly onPacksAsked: (peer: PeerId, packs: readonly PackId[]) => void;
}

/** Maximum number of descriptors in memory. */
const CACHED_DESCRIPTORS = 64;

export function createServers(
  deps: SwarmDeps & {
    readonly traffic: TrafficCounts;
    readonly pace: LinkPace;
    readonly originBudget: OriginBudgetKeeper;
  },
  options: Pick<SwarmOptions, 'role' | 'uploadBytesPerSecond' | 'memoryBytes' | 'blobGives' | 'ledger'>,
): Servers {
  const { network, store, clock, pace } = deps;
  const isSeeder = options.role === 'seeder';
  // Only a seeder sends over the link of the image store.
  const pacer = createUploadPacer(clock, options.uploadBytesPerSecond, isSeeder ? deps.originBudget : undefined);
  const buffers = createBufferBank({ clock }, { maxBytes: options.memoryBytes / 2 });
  const descriptors = createDescriptorCache(store, { maxEntries: CACHED_DESCRIPTORS });
  const gate = createPackGate({ store, self: network.peerId });
  const slots = createSenderSlots(() => pace.slots);
  const stops: (() => void)[] = [];
  let asks: AskServer | undefined;
  let isPaused = false;
  return {
    pacer,
    slots,
    buffers,
    start({ rights, fetcher, checks, isConnected, onPacksAsked }) {
      const serving = { ...deps, gate, descriptors, pacer, buffers };
      stops.push(
        serveBlobs({ ...serving, rights, isConnected }, { redirects: isSeeder, blobGives: options.blobGives }),
      );
      if (isSeeder) {
        // Long answers may take half of the buffers.
        const longAnswerBytes = Math.min(
          options.ledger.longAnswerBytes,
          buffers.view().maxBytes / 2 / MAX_LONG_ANSWERS,
        );
        const ledger = createSeederLedger({ ...options.ledger, longAnswerBytes });
        asks = serveAsks({ ...serving, checks, onPacksAsked }, ledger);
        asks.setPaused(isPaused);
      } else stops.push(servePieces(serving, slots), serveNeeds({ ...deps, needs: () => fetcher.needs() }));
    },
    stop() {
      asks?.stop();
      for (const stop of stops.splice(0)) stop();
    },
    peerLost(peer) {
      asks?.peerGone(peer);
      gate.forget(peer);
    },
    setPaused(next) {
      isPaused = next;
      asks?.setPaused(next);
    },
    seeding: () => asks?.status(),
  };
}
